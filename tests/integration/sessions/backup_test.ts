// Listing, backup and restore through the command line, REST and the dashboard.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { z } from "zod";
import { createNode, defineSession } from "../../../mod.ts";
import { identity } from "../../../plugin.ts";
import { browserTest } from "../../harness/chromium.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { rootPath, startMycnet } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { go, inspect, press, shows, visit } from "../admin/browser.ts";

const hostile = "<b>ada\u001b[2J/../&x=1";
const note = defineSession("note", {
  version: 1,
  shards: 3,
  state: z.object({ text: z.string(), at: z.date().optional() }),
  events: z.string(),
  methods: {
    write: { input: z.string(), output: z.void() },
    fail: { input: z.void(), output: z.void() },
  },
});

async function start(plugins = {}) {
  await using stack = new AsyncDisposableStack();
  const cluster = stack.use(await TestCluster.create([{ id: "a", type: "sclerotia" }]));
  const admin = { bindAddress: "127.0.0.1:0", tokens: { viewer: { tokenPath: "viewer.token" } } };
  await cluster.declare("a", [], { plugins: { admin, ...plugins } });
  const node = stack.use(await createNode({ config: cluster.configPath("a"), log() {} }));
  await node.host(note, {
    create: () => ({ text: "" }),
    write(text, { state, publish, setTimer }) {
      Object.assign(state, { text, at: new Date(0) });
      publish(`wrote ${text}`);
      if (text === "remind") setTimer("mail", { method: "fail", after: 0 });
    },
    fail: () => Promise.reject(new Error("it always fails")),
  }).whenReady();
  const { folder } = cluster;
  const config = ["--config", cluster.configPath("a")];
  /** Runs a shell command in which `mycnet` talks to this node. */
  const sh = async (line: string, ...words: string[]) => {
    const mycnet = `mycnet() { "$0" run -qA "${rootPath}mod.ts" "$@" ${config.join(" ")}; }`;
    const args = ["-c", `${mycnet}; ${line}`, Deno.execPath(), ...words];
    const { code, stdout, stderr } = await new Deno.Command("sh", { args, cwd: folder }).output();
    return `${new TextDecoder().decode(stdout)}${new TextDecoder().decode(stderr)}exit ${code}`;
  };
  const write = (key: string, text: string) => node.session(note, key).write(text);
  const texts = () => Array.fromAsync(node.sessions(note).list(), (it) => it.state.text);
  return Object.assign(stack.move(), { node, folder, config, sh, write, texts });
}

clusterTest("the commands list, show and delete sessions, and each read is audited", async () => {
  await using it = await start();
  await Promise.all([
    it.write(hostile, hostile),
    it.write("eu/a", "x"),
    it.write("eu/b", "remind"),
  ]);
  assert.match(
    await it.sh("mycnet sessions list note --prefix eu/ --limit 1"),
    /eu\/a .*Z +0\nThere are more/,
  );
  assert.match(await it.sh("mycnet sessions count note"), /^note +3 +\d+ B$/m);
  assert.match(
    await it.sh("mycnet sessions timers note"),
    /FAILURES\neu\/b +mail +fail .*\nexit 0/,
  );
  const shown = await it.sh(
    'mycnet sessions get note "$1"; mycnet sessions list note --states',
    hostile,
  );
  assert.match(shown, /a \(shard \d\).*"text": "<b>ada\\u001b.*"wrote <b>/s);
  assert.ok(!shown.includes("\u001b"));
  assert.match(await it.sh("mycnet sessions delete note eu/a"), /confirmation required/);
  assert.match(await it.sh("mycnet sessions delete note eu/a --yes"), /exit 0/);
  assert.deepEqual(await it.texts(), [hostile, "remind"]);

  const token = Deno.readTextFileSync(`${it.folder}/viewer.token`).trim();
  const statusOf = async (path: string) => {
    const headers = { authorization: `Bearer ${token}` };
    const response = await fetch(`${it.node.adminAddress}/api/v1/${path}`, { headers });
    return await response.text().then(() => response.status);
  };
  const paths = [
    "sessions/note/size",
    "sessions/note/keys",
    "sessions/note/session?key=x",
    "backup",
  ];
  assert.deepEqual(await Promise.all(paths.map(statusOf)), [200, 403, 403, 403]);
  await it.node.stop();
  const audit = Deno.readTextFileSync(`${it.folder}/.mycnet/nodes/a/audit.log`);
  assert.match(audit, /"act":"read","what":"sessions\/note\/<b>.*"allowed":true,"token":"\w+"/);
  assert.match(audit, /"act":"write","what":"sessions\/note\/eu\/a"/);
});

clusterTest("an encrypted backup is verified, exported and restored by the commands", async () => {
  Deno.env.set("MYCNET_STATE_KEY", new Uint8Array(32).fill(7).toBase64());
  using _key = { [Symbol.dispose]: () => Deno.env.delete("MYCNET_STATE_KEY") };
  await using old = await start();
  await old.write("ada", "secret");
  await old.node.store("prices", z.int()).set("tea", 3);
  const file = `${old.folder}/shop.backup`;
  assert.match(await old.sh("mycnet backup shop.backup"), /Sessions: 1;.*exit 0/s);
  assert.equal(Deno.statSync(file).mode & 0o777, 0o600);
  assert.match(await old.sh("mycnet backup - | mycnet backup verify -"), /encrypted.*note +1/s);
  assert.match(await old.sh("unset MYCNET_STATE_KEY; mycnet backup verify shop.backup"), /no key/);
  const lines = (await old.sh("mycnet backup export shop.backup")).split("\n").slice(0, -1);
  const [, store, session] = lines.map((it) => JSON.parse(it));
  assert.deepEqual(store, {
    kind: "store",
    store: "prices",
    tier: "primary",
    key: "tea",
    value: 3,
  });
  assert.deepEqual(session.state, { text: "secret", at: { $date: "1970-01-01T00:00:00.000Z" } });

  const good = Deno.readFileSync(file);
  assert.match(await old.sh("mycnet backup shop.backup --token $(cat viewer.token)"), /exit 4/);
  assert.deepEqual(Deno.readFileSync(file), good);
  assert.match(
    await old.sh("echo code >main.ts; mycnet backup main.ts; cat main.ts"),
    /^code\n.*is not a backup/s,
  );
  assert.match(await old.sh("mycnet backup missing/x"), /the folder .*missing does not exist/);
  assert.match(await old.sh(":>empty; mycnet backup ./empty && mycnet backup ./empty"), /exit 0/);

  await using it = await start();
  assert.match(await it.sh('head -c 200 "$1" | mycnet restore -', file), /truncated.*exit 1/s);
  assert.match(
    await it.sh("mycnet coordination backup c && mycnet restore c"),
    /coordination restore/,
  );
  const key = Deno.env.get("MYCNET_STATE_KEY");
  Deno.env.delete("MYCNET_STATE_KEY");
  assert.match(
    await it.sh('MYCNET_STATE_KEY="$2" mycnet restore "$1"', file, key),
    /on the node that restores, .*no key/,
  );
  Deno.env.set("MYCNET_STATE_KEY", key);
  assert.match(await it.sh('mycnet restore "$1" --paused', file), /^Restored.*exit 0/s);
  assert.deepEqual(await it.texts(), ["secret"]);
  assert.match(await it.sh("mycnet restore --unpause"), /exit 0/);
  await it.write("ada", "mistake");
  assert.match(await it.sh('mycnet restore "$1"', file), /add --overwrite/);
  await it.sh('mycnet restore "$1" --type note --key ada --overwrite', file);
  assert.deepEqual(await it.texts(), ["secret"]);
});

clusterTest("a file is uploaded with its length, also to a proxy without HTTP/2", async () => {
  await using it = await start();
  await it.write("a", "x");
  const uploads: [string | undefined, number][] = [];
  await using proxy = createServer(async (request, response) => {
    const { size } = new Blob(await Array.fromAsync(request));
    if (request.method === "POST") uploads.push([request.headers["content-length"], size]);
    response.statusCode = request.method === "POST" ? 502 : 200;
    response.setHeader("connection", "close").end("{}");
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const admin = `--admin http://127.0.0.1:${proxy.address().port}`;
  const printed = await it.sh(`mycnet backup ./file; mycnet restore file ${admin}`);
  const { size } = await Deno.stat(`${it.folder}/file`);
  assert.deepEqual(uploads, [[`${size}`, size]], printed);
});

clusterTest("scheduled backups keep their number, and health reports when they fail", async () => {
  const schedule = { folder: "saved", schedule: "*/2 * * * * *", keep: 2, maxAge: "8s" };
  await using it = await start({ "mycnet.backups": schedule });
  const folder = `${it.folder}/saved`;
  Deno.mkdirSync(folder, { recursive: true });
  // Those of another cluster, and of an earlier one with this name.
  const { cluster } = it.node.get(identity).self;
  const foreign = [`${cluster}-2`, cluster].map((it) => `${it}-20200101T000000Z.backup`);
  for (const name of foreign) Deno.writeTextFileSync(`${folder}/${name}`, "");
  const seen = new Set<string>();
  const names = await waitFor(
    "old backups are deleted",
    () => Array.from(Deno.readDirSync(folder), (it) => it.name).filter((it) => /backup$/.test(it)),
    (names) => (names.forEach((it) => seen.add(it)), seen.size > 5 && names.length <= 4),
  );
  assert.deepEqual(names.sort().slice(0, 2), foreign);
  Deno.renameSync(folder, `${folder}.old`);
  Deno.writeTextFileSync(folder, "a file is in the way");
  assert.match(await it.sh(`mycnet backup verify saved.old/${names.sort().at(-1)}`), /exit 0/);
  const report = () => it.node.health().reports["mycnet.backups"];
  await waitFor(
    "health is degraded",
    () => /last good backup.*failed on "a"/.test(report().reason),
  );
  Deno.removeSync(folder);
  await waitFor("health recovers", () => report().status === "healthy");
  const isShown = (text: string) => /^backup +.* ago \(.*scheduled\)/m.test(text);
  await waitFor("status shows the backup", () => it.sh("mycnet status"), isShown);
});

browserTest("the dashboard finds, shows and deletes a session, all as text", async (browser) => {
  await using it = await start();
  await Promise.all([it.write(hostile, "<img src=x>"), it.write("eu/b", "remind")]);
  await using command = startMycnet(["dashboard", ...it.config]);
  const { page, complaints } = await visit(browser, await command.line("its address", (it) => it));
  await shows(page, "a", ".tile");
  await go(page, "sessions?type=note");
  await press(page, "Due or failing timers");
  await press(page, "eu/b");
  await shows(page, "mail");
  await press(page, "All");
  await page.getByLabel("Key prefix").fill("<b>");
  await press(page, JSON.stringify(hostile));
  await shows(page, "wrote <img src=x>");
  await inspect(page, "session");
  // An update of the cluster may come between the answer and the drawing that closes the card.
  await page.evaluate(`import(new URL("state.js", document.querySelector("[src$='app.js']").src))
    .then(({ update }) => setInterval(update))`);
  page.once("dialog", (dialog) => dialog.accept());
  await press(page, "Delete");
  await shows(page, "No sessions were found.");
  assert.deepEqual([await it.texts(), complaints], [["remind"], []]);
});
