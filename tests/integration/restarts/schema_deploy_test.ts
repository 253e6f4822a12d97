// The tutorial's application renames a field of its state, with real processes and under load.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { cli, FakeIo } from "../../../cli/fakes.ts";
import { client, sessions } from "../../../client/mod.ts";
import { tutorialSources } from "../../deployment/package/tutorial.ts";
import { freePorts } from "../../harness/ports.ts";
import { rootPath, startMycnet, tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

/** The ports after a free one belong to other tests, but not at this address. */
const host = "127.0.0.47";

/** Writes the project, and returns the addresses of its gateways. */
function writeProject(folder: string): string[] {
  const [links, admin, gateway] = freePorts(3);
  const services = ["desk", "ticket"];
  const mycnet = {
    node: { bindAddress: `${host}:${links}` },
    plugins: {
      "admin": { bindAddress: `${host}:${admin}` },
      "public-gateway": {
        bindAddress: `${host}:${gateway}`,
        services,
        anonymous: services,
        requireAuthorize: false,
      },
    },
  };
  Deno.writeTextFileSync(`${folder}/deno.json`, JSON.stringify({ mycnet }));
  for (const [name, text] of tutorialSources()) {
    Deno.writeTextFileSync(
      `${folder}/${name}`,
      text.replace("@mycnet/runtime", `${rootPath}mod.ts`),
    );
  }
  return [0, 1, 2].map((at) => `http://${host}:${gateway + at}`);
}

function renameSubject(folder: string): void {
  const migrate = "migrate: ({ subject, ...rest }) => ({ ...rest, title: subject }),";
  for (
    const [name, before, after] of [
      ["tickets.ts", "  subject: z.string(),", "  title: z.string(),"],
      ["tickets.ts", "version: 2,", 'version: 3, stateVersion: 2, retiredFields: ["subject"],'],
      ["tickets.ts", 'subject: ""', 'title: ""'],
      ["tickets.ts", "create:", `${migrate} create:`],
      ["tickets.ts", "state.subject", "state.title"],
      ["desk.ts", "state.subject", "state.title"],
    ]
  ) {
    const text = Deno.readTextFileSync(`${folder}/${name}`);
    assert.ok(text.includes(before), before);
    Deno.writeTextFileSync(`${folder}/${name}`, text.replaceAll(before, after));
  }
}

/** Follows the list as a page does, without retry code. */
function holdList(url: string, signal: AbortSignal): { newest?: string; error?: unknown } {
  const shown = { newest: undefined, error: undefined };
  const follow = async () => {
    for await (const rows of client(url).watch(undefined, { signal })) {
      shown.newest = rows[0].subject;
    }
  };
  follow().catch((error) => shown.error = error);
  return shown;
}

Deno.test("a rolling restart with a renamed field fails no request and ends no live list", async () => {
  await using folder = await tempFolder();
  const cwd = folder.path;
  const gateways = writeProject(cwd);
  await using dev = startMycnet(["dev", "app.ts"], { cwd });
  await using stack = new AsyncDisposableStack();
  stack.defer(async () => {
    Deno.kill(dev.pid, "SIGINT");
    await dev.ended();
  });
  await dev.line("the dashboard", (line) => line.startsWith("Dashboard:") || undefined);
  const mycnet = (...args) => cli(args, Object.assign(new FakeIo(), { cwd }));
  const desk = client(gateways.map((it) => `${it}/services/desk`));
  const ticket = sessions(gateways.map((it) => `${it}/services/ticket`));
  let count = 0;
  const openAndList = async () => {
    const id = `t${++count}`;
    await ticket(id).open({ email: "ada@example.com", subject: id }, { timeout: 30_000 });
    const rows = await desk.list(undefined, { timeout: 30_000 });
    const ids = Array.from({ length: Math.min(20, count) }, (_, at) => `t${count - at}`);
    assert.deepEqual(rows, ids.map((id) => ({ id, subject: id })));
    await sleep(100); // Sets the rate.
  };
  while (count < 10) await openAndList();
  for (const id of "abc") {
    const status = async () => JSON.parse((await mycnet("status", "--node", id, "--json")).out);
    await waitFor(id, status, (it) => it.health.status === "healthy" && !it.waitingFor);
  }

  // One list through each gateway, so that some are served by old code when the first state changes.
  const left = new AbortController();
  stack.defer(() => left.abort());
  const lists = gateways.map((it) => holdList(`${it}/services/desk`, left.signal));
  const showNewest = () =>
    waitFor("the live lists", () => lists, (all) => all.every((it) => it.newest === `t${count}`));
  await showNewest();

  renameSubject(cwd);
  let outcome;
  const restart = mycnet("rolling-restart", "--node", "a", "--delay", "1s").then((it) =>
    outcome = it
  );
  try {
    while (outcome === undefined) await openAndList();
  } finally {
    await restart;
  }
  assert.equal(outcome.code, 0, outcome.err);
  await openAndList();
  await showNewest();
  assert.equal((await ticket("t1").get()).title, "t1");
});
