resources:
  - quoin.yaml
  - backup.yaml
# Set newName to where you pushed the image.
images:
  - {name: quoin, newName: quoin, newTag: 0.12.33}
