// The web console in a browser. The tests share one cluster and run in order: authentication is
// off in the first ones, and members die in the last ones.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { POLICY } from "./browser.js";
import { base64, eventually, prefix } from "./cluster.js";
import {
  browser,
  check,
  cluster,
  confirm,
  dialog,
  downloaded,
  field,
  inNewTab,
  item,
  numbered,
  open,
  openKey,
  page,
  press,
  see,
  shot,
  signIn,
  textOf,
  useCluster,
} from "./suite.js";

const CONFIG = "/app/config/checkout";
const MARKUP = `<img src=x onerror=alert(1)><script>alert(2)</script>"'&amp;`;

const config = (replicas, timeout_ms, features) =>
  JSON.stringify({ service: "checkout", replicas, timeout_ms, features });

useCluster(["m1", "m2", "m3"]);

check("an empty cluster opens without signing in", async () => {
  const redirect = await fetch(`${cluster.members[0].url}/console`);
  assert.equal(new URL(redirect.url).pathname, "/console/");
  const response = await open("keys");
  assert.equal(response.headers()["content-security-policy"], POLICY);
  await see("No keys.");
  await see("Healthy");
  await shot("empty");
});

check("a page of another origin cannot write", async () => {
  const site = createServer((_, response) => response.end("<!doctype html><title>Other</title>"));
  await once(site.listen(0, "127.0.0.1").unref(), "listening");
  const other = await browser.newPage();
  await other.goto(`http://127.0.0.1:${site.address().port}/`);
  const request = { key: base64("forged"), value: base64("yes") };
  for (const path of ["/console/api/kv/put", "/v3/kv/put"]) {
    const url = cluster.members[0].url + path;
    await other.evaluate(
      async ([url, body]) => {
        const headers = { "X-Quoin-Console": "1" };
        await fetch(url, { method: "POST", body, mode: "no-cors" }).catch(() => {});
        await fetch(url, { method: "POST", body, headers }).catch(() => {});
        const socket = new WebSocket(url.replace("http", "ws"));
        socket.onopen = () => socket.send(body);
        await new Promise((done) => Object.assign(socket, { onmessage: done, onclose: done }));
        // A plain-text form whose one field spells the same JSON.
        const form = Object.assign(document.createElement("form"), { action: url, method: "POST" });
        const name = `${body.slice(0, -1)},"rest":"`;
        form.append(Object.assign(document.createElement("input"), { name, value: '"}' }));
        document.body.append(Object.assign(form, { enctype: "text/plain" }));
      },
      [url, JSON.stringify(request)],
    );
    const reply = other.waitForResponse((response) => response.request().isNavigationRequest());
    await other.evaluate(() => document.forms[0].submit());
    assert.equal((await reply).status(), 403, path);
    await other.waitForURL(url);
    await other.goto(`http://127.0.0.1:${site.address().port}/`);
  }
  await other.close();
  site.close();
  assert.equal(await cluster.get("forged"), undefined);
  // The request itself is valid.
  await cluster.call("kv/put", request);
  assert.equal((await cluster.call("kv/deleterange", request)).deleted, "1");
});

check("the archive shows its revision, its lag, a gap, and that it is off", async () => {
  const card = page.locator("section", { has: page.getByRole("heading", { name: "Archive" }) });
  const shows = (pattern) =>
    eventually(async () => assert.match(await card.textContent(), pattern));
  await open("cluster");
  await shows(RegExp(`keeping up.*revision${await cluster.put("archived", "")}Oldest.*None.*0$`));
  await shows(/Last read back\d{4}-/);
  const repair = cluster.loseBases();
  const { header } = await cluster.call("kv/deleterange", { key: base64("archived") });
  await shows(/open gap.*\d s ago/);
  await shot("archive-gap");
  repair();
  await shows(RegExp(`keeping up.*revision${header.revision}Oldest.*None.*1$`));

  const late = "# TYPE \nquoin_archive_revision 9\nquoin_archive_lag_seconds 61\n";
  await page.route("**/metrics", (route) => route.fulfill({ body: late }));
  await shows(/behind.*1 min 1 s ago/);
  const failing = `${late}quoin_archive_check_failing 1\n`;
  await page.route("**/metrics", (route) => route.fulfill({ body: failing }));
  await shows(/does not restore.*does not own/);
  await page.route("**/metrics", (route) => route.fulfill({ status: 404 }));
  await shows(/unknown/);
  await page.unroute("**/metrics");

  await cluster.kill(cluster.members[2]);
  await cluster.launch(cluster.members[2], { archives: false });
  await open("cluster", cluster.members[2]);
  await shows(/off.*without --archive/);
  await cluster.kill(cluster.members[2]);
  await cluster.launch(cluster.members[2]);
});

check("users and roles are added and changed", async () => {
  await open("users");
  await see("Authentication is off");
  for (const name of ["root", "app"]) {
    await press("Add role");
    await field("Name").fill(name);
    await confirm("Add role");
  }
  const named = (name) => page.getByRole("row", { name: new RegExp(`^${name} `) });
  for (const key of ["/app/", "/scratch/"]) {
    await press("Grant permission", named("app"));
    await field("Key").fill(key);
    await dialog().getByRole("combobox").selectOption("READWRITE");
    await confirm("Grant permission");
  }
  await press("Revoke read and write /scratch/\u2026");
  await confirm("Revoke");
  for (const [name, role] of [
    ["root", "root"],
    ["ada", "app"],
  ]) {
    await press("Add user");
    await field("Name").fill(name);
    await field("Password").fill(`${name}-secret`);
    await confirm("Add user");
    await press("Grant role", named(name));
    await field("Role").fill(role);
    await confirm("Grant role");
  }
  const { perm } = await cluster.call("auth/role/get", { role: "app" });
  assert.deepEqual(perm, [{ permType: "READWRITE", ...prefix("/app/") }]);
  await page.getByRole("button", { name: "Revoke app" }).waitFor();
  await shot("users");
});

check("signing in needs the right password", async () => {
  await cluster.call("auth/enable");
  const root = { name: "root", password: "root-secret" };
  cluster.token = (await cluster.call("auth/authenticate", root)).token;
  await see("This cluster requires a user.");
  await page.reload();
  await signIn("root", "wrong");
  await see("invalid user ID or password");
  await page.keyboard.press("Escape");
  await shot("sign-in");
  await signIn(root.name, root.password);
  await see("Sign out");
  assert.deepEqual(await page.context().cookies(), []);
  const buttons = page.getByRole("row", { name: /^root / }).getByRole("button");
  const possible = ["Grant role", "Set password", "Grant permission"];
  await eventually(async () => assert.deepEqual(await buttons.allTextContents(), possible));
});

check("the tree loads in pages, and a search finds a key", async () => {
  await cluster.putAll([
    ...numbered(2500, (n) => [`/registry/pods/default/web-${n}`, `{"phase":"Running","n":${n}}`]),
    ...numbered(300, (n) => [`/registry/services/api-${n}`, `10.0.${n % 7}.${n % 250}:443`]),
    ...numbered(24, (n) => [`/app/sessions/${n}`, "active"]),
    ...["billing", "gateway", "mailer", "search"].map((name) => [`/app/config/${name}`, "{}"]),
    ["/app/flags/dark-launch", "on"],
    [CONFIG, config(3, 2000, ["cards"])],
  ]);
  await open("keys");
  await item("registry/ 2,800").click();
  await item("pods/").click();
  await item("web-1099").waitFor();
  assert.equal(await item("web-").count(), 100);
  await shot("prefix");
  await item("Show more").click();
  await item("web-1199").click();
  await see('"n": 1199');
  await page.getByRole("searchbox").fill("web-3456");
  await item("/registry/pods/default/web-3456").click();
  await see('"n": 3456');
  await page.getByRole("searchbox").fill("nothing like it");
  await see("No key contains this text.");
  await page.getByRole("searchbox").fill("");
});

check("an edit keeps the lease, and does not overwrite another's write", async () => {
  const key = "/app/locks/leader";
  const { ID } = await cluster.call("lease/grant", { TTL: 900, ID: "9007199254740993" });
  await cluster.put(key, "one", ID);
  await openKey(key);
  await see("0020000000000001");
  await press("Edit");
  await dialog().locator("textarea").fill("mine \u00e9");
  await cluster.put(key, "theirs", ID);
  await press("Save");
  await see("Not saved");
  await see("theirs", dialog());
  assert.equal(await textOf(key), "theirs");
  await shot("edit-conflict");
  await confirm("Save");
  assert.equal(await textOf(key), "mine \u00e9");
  assert.equal((await cluster.get(key)).lease, ID);
});

check("a key is created and deleted, and its history brings it back", async () => {
  await open("keys");
  await press("New key");
  await field("Key").fill(CONFIG);
  await press("Save");
  await see("already exists");
  await field("Key").fill("/app/motd");
  await dialog().locator("textarea").fill("hello");
  await field("Hex").check();
  assert.equal(await dialog().locator("textarea").inputValue(), "68 65 6c 6c 6f");
  await confirm("Save");
  await press("Delete");
  await confirm("Delete");
  await see("This key does not exist.");
  await page.locator("summary", { hasText: "created" }).click();
  await page.getByRole("link", { name: "Revert to revision" }).click();
  await page.getByRole("button", { name: "Revert to revision" }).click();
  await confirm("Revert");
  assert.equal(await textOf("/app/motd"), "hello");
});

check("the history shows each change as a diff", async () => {
  await cluster.put(CONFIG, config(5, 2000, ["cards"]));
  await cluster.put(CONFIG, config(5, 750, ["cards", "wallets"]));
  await cluster.put(CONFIG, config(8, 750, ["cards", "wallets"]));
  await openKey(CONFIG);
  await page.reload();
  await page.setViewportSize({ width: 1280, height: 840 });
  await page.locator("summary").nth(1).click();
  await see('"timeout_ms": 2000', page.locator(".removed"));
  await see('"timeout_ms": 750', page.locator(".added"));
  await see("Healthy");
  await shot("keys");
  await page.emulateMedia({ colorScheme: "dark" });
  await shot("keys-dark");
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize({ width: 1280, height: 800 });
});

check("a deleted prefix is reverted, unless a key changed meanwhile", async () => {
  const pods = prefix("/registry/pods/");
  const { ID } = await cluster.call("lease/grant", { TTL: 900 });
  const since = await cluster.put("/registry/pods/leased", "x", ID);
  await cluster.call("kv/deleterange", pods);
  await cluster.call("lease/revoke", { ID });
  await open("changes");
  await page.getByLabel("Key", { exact: true }).fill("/registry/pods/");
  await page.getByLabel("Since").fill(since);
  await press("Compare");
  await see("2,501 keys changed");
  assert.equal(await page.locator("details").count(), 50);
  await page.locator("summary").nth(1).click();
  await see('"n": 1001', page.locator(".removed"));
  await shot("changes");
  await cluster.put("/registry/pods/default/web-1007", "new");
  await press(`Revert to revision ${since}\u2026`);
  await see("Brings back 2,500 keys");
  await press("Revert", dialog());
  await see("web-1007", dialog().getByRole("alert"));
  await shot("revert-conflict");
  await confirm("Cancel");
  await press("Compare");
  await see("changed", page.locator("summary"));
  await press(`Revert to revision ${since}\u2026`);
  await field("Restore them without a lease").check();
  await confirm("Revert");
  await see("2,501 put");
  assert.equal((await cluster.call("kv/range", { ...pods, count_only: true })).count, "2501");
});

check("the past can be given as a time or an age", async () => {
  // The leader marks revisions with the time at intervals, so the moment needs quiet around it.
  await sleep(3500);
  const moment = Date.now();
  await sleep(2000);
  await cluster.put("/app/flags/dark-launch", "off");
  const age = () => `${Math.ceil((Date.now() - moment) / 1000)}s`;
  for (const since of [age, () => new Date(moment).toLocaleString("sv")]) {
    await open("changes?since=yesterday");
    await see("Since must be");
    await open(`changes?key=/app/&end=/app0&since=${since()}`);
    await see("1 key changed");
  }
});

check("a large value is cut short, and compacted history says so", async () => {
  const lines = numbered(40_000, (n) => `line ${n}`);
  await cluster.put("/large", "first");
  await cluster.put("/large", lines.join("\n"));
  const revision = await cluster.put("/large", lines.with(30_000, "other").join("\n"));
  await cluster.call("kv/compaction", { revision: revision - 1 });
  await openKey("/large");
  await see("Only the start of");
  await see(`History before revision ${revision - 1} is compacted.`);
  await page.locator("summary").first().click();
  await see("line 31000", page.locator(".removed"));
  assert.equal(await page.locator(".diff > div").count(), 10);
  assert.equal(await downloaded(() => press("Download")), await textOf("/large"));
  for (let n = 0; n < 20; n++) await cluster.put("/app/flags/dark-launch", `${n} %`);
  await openKey("/app/flags/dark-launch");
  await press("Older");
  await page.locator("summary", { hasText: "off" }).click();
  await page.getByRole("link", { name: "Revert to revision" }).click();
  await see("1 key changed");
  for (const name of ["changes", "watch"]) {
    await open(`${name}?since=2`);
    await see("compacted", page.getByRole("alert"));
  }
});

check("markup, invisible characters and binary data stay text", async () => {
  await open("watch?key=/odd/&end=/odd0");
  await see("live");
  const binary = Buffer.from([0, 255, 254, 13, 10, 60, 98, 62]);
  const binaryKey = Buffer.from("/odd/\xff\x00", "latin1");
  const since = await cluster.put("/odd/bidi-\u202etxt.exe", "\ufeffa\u202eb\x1b[0m\r\n");
  await cluster.put(`/odd/${MARKUP}`, MARKUP);
  await cluster.put(binaryKey, binary);
  const inert = async () => {
    await see(MARKUP);
    assert.equal(await page.locator("main img, main script").count(), 0);
    assert.doesNotMatch(await page.locator("main").textContent(), /\u202e/);
  };
  await inert();
  await open(`changes?key=/odd/&end=/odd0&since=${since - 1}`);
  await see(MARKUP, page.locator(".added"));
  await inert();
  await shot("odd-changes");
  await openKey(`/odd/${MARKUP}`);
  await see(MARKUP, page.locator("pre"));
  await inert();
  await item("U+202E").click();
  await see("U+FEFFaU+202EbU+001B[0m\\r");
  await press("Edit");
  await confirm("Save");
  assert.equal(await textOf("/odd/bidi-\u202etxt.exe"), "\ufeffa\u202eb\x1b[0m\r\n");
  await item("binary ff 00").click();
  await see("00 ff fe 0d 0a 3c 62 3e", page.locator("pre"));
  await shot("odd-keys");
  await press("Edit");
  await dialog().locator("textarea").fill("00 f");
  await press("Save");
  await see("Hex needs pairs");
  await dialog().locator("textarea").fill("00 fe");
  await confirm("Save");
  assert.deepEqual((await cluster.get(binaryKey)).value, Buffer.from([0, 254]));
});

check("a watch shows events, keeps few, and misses none in a pause", async () => {
  await open("watch?key=/jobs/&end=/jobs0");
  await see("live");
  await cluster.putAll(numbered(2000, (n) => [`/jobs/${n}`, "queued"]));
  await see("2,000 events");
  assert.equal(await page.locator(".events > div").count(), 200);
  await press("Pause");
  await cluster.put("/jobs/1001", "running");
  await cluster.call("kv/deleterange", { key: base64("/jobs/1000") });
  await press("Resume");
  await see("2,002 events");
  await see("deleted", page.locator(".events > div").first());
  await shot("watch");
});

check("leases count down, in pages, and can be revoked", async () => {
  for (let ID = 1; ID <= 45; ID++) {
    await cluster.call("lease/grant", { ID, TTL: 300 + 60 * (ID % 5) });
    await cluster.put(`/nodes/node-${ID}`, "ready", ID);
  }
  await open("leases");
  await see("1 to 20 of 46");
  const first = page.getByRole("row").nth(1);
  const text = await first.textContent();
  await eventually(async () => (await first.textContent()) !== text);
  await shot("leases");
  await page.getByRole("searchbox").fill("02a");
  await eventually(async () => (await page.getByRole("row").count()) === 2);
  await press("Revoke");
  await confirm("Revoke");
  assert.equal(await cluster.get("/nodes/node-42"), undefined);
});

check("top names the hot key, and the plots show the load", async () => {
  let running = true;
  const load = cluster.members.map(async (member, i) => {
    for (let n = 0; running; n++) {
      const key = base64(n % 3 ? CONFIG : `/registry/services/api-${1000 + (n % 20)}`);
      await cluster.call("kv/range", { key }, member);
      await sleep(30 + 25 * i);
    }
  });
  try {
    await open("top");
    await see(CONFIG, page.locator(".top section").first().getByRole("row").nth(1));
    await see("/registry/pods/");
    await open("cluster");
    await see("leader");
    await sleep(4000);
    assert.equal(await page.locator(".plot path[d*=L]").count(), 12);
    await shot("cluster");
    await press("Theme: auto");
    await press("Theme: light");
    await shot("cluster-dark");
    await press("Theme: dark");
    await open("top");
    await see(CONFIG);
    await page.setViewportSize({ width: 1280, height: 1200 });
    await shot("top");
    await page.setViewportSize({ width: 1280, height: 800 });
  } finally {
    running = false;
    await Promise.all(load);
  }
});

check("the keyboard alone finds and edits a key", async () => {
  const keys = async (...names) => {
    for (const name of names) await page.keyboard.press(name);
  };
  await open("cluster");
  await keys("2");
  await item("app/").waitFor();
  await keys("/", "ArrowDown", "Home", "ArrowDown", "ArrowDown", "ArrowRight");
  await item("flags/").waitFor();
  await keys("ArrowLeft");
  await item("flags/").waitFor({ state: "detached" });
  await keys("/");
  await page.keyboard.type("motd");
  await item("/app/motd").waitFor();
  await keys("ArrowDown", "End", "Enter");
  await see("hello", page.locator("pre"));
  await shot("keyboard");
  await keys("Tab", "Tab", "Tab", "Tab", "Enter", "Control+a");
  await page.keyboard.type("typed");
  await keys("Control+Enter");
  await see("Saved as revision");
  assert.equal(await textOf("/app/motd"), "typed");
});

check("an expired token asks for the password and keeps the draft", async () => {
  await openKey("/app/motd");
  await press("Edit");
  await dialog().locator("textarea").fill("draft");
  await page.evaluate(() => sessionStorage.setItem("token", "expired.1"));
  await see("Your token is no longer valid.");
  await signIn("root", "root-secret");
  await confirm("Save");
  assert.equal(await textOf("/app/motd"), "draft");
});

check("a limited user gets its own ranges, and is told what needs root", async () => {
  const range = { key: base64("/jobs/1500"), range_end: base64("/jobs/1503") };
  await cluster.call("auth/role/grant", { name: "app", perm: range });
  await inNewTab(async (rootPage) => {
    await open("cluster");
    await signIn("ada", "ada-secret");
    await see("need the role root");
    await see("leader", page.getByRole("table"));
    await shot("limited-cluster");
    await open("keys");
    await item("config/").waitFor();
    assert.equal(await item("registry").count(), 0);
    await item("/jobs/1502").click();
    await see("queued", page.locator("pre"));
    await shot("limited-keys");
    await openKey("/nodes/node-1");
    await see("Permission denied");
    await open("watch?key=/nodes/node-1");
    await see("Permission denied");
    await open("leases");
    await see("Enter a whole ID");
    await open("top");
    await see("needs the role root");
    await open("users");
    await see("read and write");
    assert.equal(await page.locator("main button").count(), 0);
    const alarm = { memberID: (await cluster.call("maintenance/status")).leader, alarm: "NOSPACE" };
    await cluster.call("maintenance/alarm", { action: "ACTIVATE", ...alarm });
    await open("cluster");
    await Promise.all([see("NOSPACE"), see("Alarm", rootPage.getByRole("banner"))]).finally(() =>
      cluster.call("maintenance/alarm", { action: "DEACTIVATE", ...alarm }),
    );
    await press("Sign out");
    await see("This cluster requires a user.");
  });
});

check("another member dies and comes back", async () => {
  const [, , victim] = cluster.members;
  await open("cluster");
  await cluster.kill(victim);
  await see("1 of 3 down");
  await see("down", page.getByRole("row", { name: victim.name }));
  await shot("member-down");
  await cluster.launch(victim);
  await see("Healthy");
});

check("the serving member dies, and the watch continues when it is back", async () => {
  const [serving, other] = cluster.members;
  await open("watch?key=/app/&end=/app0");
  await see("live");
  await cluster.kill(serving);
  await see("No connection");
  await see("reconnecting");
  const link = page.getByRole("link", { name: `Open on ${other.name}` });
  assert.equal(await link.getAttribute("href"), `${other.url}/console/`);
  await shot("serving-member-down");
  await eventually(() => cluster.call("kv/put", { key: base64("/app/while-down") }, other));
  await cluster.launch(serving);
  // A member may refuse a simple token after a restart.
  await page.getByText("/app/while-down").or(dialog()).first().waitFor();
  if (await dialog().count()) await signIn("root", "root-secret");
  await see("/app/while-down");
  await see("Healthy");
});

check("without a quorum the console still opens and shows the members", async () => {
  await Promise.all(cluster.members.slice(1).map((member) => cluster.kill(member)));
  await open("cluster");
  await page.reload();
  await see("No leader");
  await eventually(async () => (await page.getByRole("row", { name: "down" }).count()) === 2);
  await shot("no-quorum");
});
