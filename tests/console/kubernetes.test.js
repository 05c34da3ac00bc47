// Kubernetes' objects in the console, from values that a real API server stored.

import assert from "node:assert/strict";
import {
  check,
  cluster,
  confirm,
  dialog,
  downloaded,
  offers,
  open,
  openKey,
  openPrefix,
  page,
  press,
  recorded,
  see,
  shot,
  textOf,
  useCluster,
} from "./suite.js";

const DEPLOYMENT = "/registry/deployments/shop/web";
const SECRETS = "/registry/secrets/shop/";
const JSON_SECRET = '{"kind":"Secret","apiVersion":"v1","data":{"password":"aHVudGVyMg=="}}';
/** The passwords hunter2 and hunter3 as text or base64, and a hex dump of any protobuf object. */
const LEAK = /hunter|aHVudGVy|6b 38 73 00/;

useCluster(["kubernetes"], { archives: false });

const value = () => page.locator(".value").first();
const diff = () => page.locator("details").first();

async function hides(...texts) {
  for (const text of texts) await see(text);
  assert.doesNotMatch(await page.content(), LEAK);
}

check("a Deployment is YAML, with a diff in its history and before a revert", async () => {
  const since = await cluster.put(DEPLOYMENT, recorded("deployment-1"));
  await cluster.put(DEPLOYMENT, recorded("deployment-2"));
  const showsDiff = async () => {
    await see("image: nginx:1.27", page.locator(".removed"));
    await see("image: nginx:1.28", page.locator(".added"));
    await see("written by kubectl-set");
  };
  await openKey(DEPLOYMENT);
  await see("replicas: 2", value());
  await offers("New key", "Download", "Delete", "Save YAML");
  await diff().locator("summary").click();
  await showsDiff();
  await shot("deployment");
  assert.match(await downloaded(() => press("Save YAML")), /^apiVersion: apps\/v1\nkind: Deploy/);
  await page.getByLabel("As stored").check();
  await see("6b 38 73 00", value());

  await openPrefix("/", "changes", since);
  await showsDiff();
  await shot("deployment-changes");
  const [claim, event] = ["persistentvolumeclaims", "events"].map((it) => `/registry/${it}/a/b`);
  for (const key of [claim, event]) await cluster.put(key, recorded("deployment-1"));
  await openPrefix("/registry/", "changes", since);
  await press(`Revert to revision ${since}\u2026`);
  await see("Running controllers", dialog());
  await see(`deletes or replaces the claim ${claim}`, dialog());
  await see("Left to Kubernetes' controllers: 1 key", dialog());
  await confirm("Revert");
  assert.ok(await cluster.get(event));
  await openKey(DEPLOYMENT);
  await see("image: nginx:1.27", value());
  await see("generation: 3", value());
});

check("a Secret's data is in no view until it is revealed", async () => {
  const since = await cluster.put(`${SECRETS}login`, recorded("secret-1"));
  await cluster.put(`${SECRETS}login`, recorded("secret-2"));
  await cluster.put(`${SECRETS}json`, JSON_SECRET);
  await cluster.put(`${SECRETS}cut`, recorded("secret-1").subarray(0, -12));
  await openPrefix(SECRETS);
  await hides("Kubernetes Secret");
  await openPrefix(SECRETS, "watch", since);
  await hides("4 events");
  await openPrefix(SECRETS, "changes", since);
  await hides("malformed protobuf", "(hidden, 7 bytes, changed)", "kind: Secret");
  await shot("secret-changes");

  await openKey(`${SECRETS}login`);
  await diff().locator("summary").click();
  await hides("stored as protobuf", "(hidden, 7 bytes, changed)");
  assert.equal(await page.getByLabel("As stored").count(), 0);
  await shot("secret");
  for (const view of [value(), diff()]) {
    await press("Reveal data", view);
    await see("password: aHVudGVyMw==", view);
    await press("Hide data", view);
    await see("Reveal data", view);
    await hides();
  }

  await openKey(`${SECRETS}json`);
  await hides("stored as JSON", "created");
  await offers("New key", "Download", "Delete", "Reveal data");
  await press("Reveal data");
  await press("Edit");
  await confirm("Save");
  assert.equal(await textOf(`${SECRETS}json`), JSON_SECRET);
  await cluster.put(`${SECRETS}cut-json`, JSON_SECRET.slice(0, -1));
  await openKey(`${SECRETS}cut-json`);
  await hides("malformed JSON", "created");
  await cluster.put(`${SECRETS}yaml`, "apiVersion: v1\ndata:\n  a: aHVudGVyMg==\nkind: Secret\n");
  await openKey(`${SECRETS}yaml`);
  await hides("Kubernetes Secret", "Reveal stored bytes");

  const revision = await cluster.put(`${SECRETS}login`, recorded("secret-1"));
  await cluster.call("kv/compaction", { revision });
  await openKey(`${SECRETS}login`);
  await see("stored as protobuf");
  await diff().locator("summary").click();
  await see("kind: Secret", diff());
  await hides("The version before is compacted.");
});

check("CBOR is decoded, ciphertext is named, and neither can be edited", async () => {
  for (const [name, text, control] of [
    ["widget", "kind: Widget", "Save YAML"],
    ["encrypted", "provider aescbc:v1, key first", "Reveal stored bytes"],
  ]) {
    await cluster.put(name, recorded(name));
    await openKey(name);
    await see(text);
    await offers("New key", "Download", "Delete", control);
  }
  await press("Reveal stored bytes");
  await see("k8s:enc:aescbc", value().locator("pre"));
});

check("an edit does not overwrite a key that has become protobuf", async () => {
  await cluster.put("turned", "text");
  await openKey("turned");
  await press("Edit");
  await cluster.put("turned", recorded("secret-1"));
  await press("Save");
  await hides("kind: Secret");
  await press("Save");
  await see("now holds a Kubernetes object");
  assert.deepEqual((await cluster.get("turned")).value, recorded("secret-1"));
});

check("top sums by resource and by namespace", async () => {
  await open("top");
  for (const [group, name] of [
    ["resource", /^secrets$/],
    ["namespace", /^shop$/],
  ]) {
    await page.getByLabel("Group by").selectOption(`Kubernetes ${group}`);
    await see(name, page.locator("section", { hasText: "Stored, estimated" }));
  }
});
