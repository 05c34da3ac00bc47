# This action has not run on a forge.
name: Outside
description: Provides the toolchains with which tests/outside/install gets other programs.

runs:
  using: composite
  steps:
    - uses: actions/setup-node@v6
      with:
        node-version: 26
        package-manager-cache: false
    - uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        cache: false
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - uses: mamba-org/setup-micromamba@v2
    # Ubuntu's Chromium is a snap, and it restricts the namespaces of users other than root.
    - shell: bash
      run: |
        echo CHROMIUM=/usr/bin/google-chrome >>"$GITHUB_ENV"
        sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
