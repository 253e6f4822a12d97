import assert from "node:assert/strict";
import { z } from "zod";
import { event } from "../../../plugins/shared/http/event_stream.ts";
import { draw } from "../../../cli/commands/monitoring/top.ts";
import { cli, FakeIo, FakeRuntime } from "../../../cli/fakes.ts";
import { exitCodes, Output } from "../../../cli/output.ts";
import { type ClusterNode, views } from "../../../core/contracts/views.ts";
import { freePort } from "../../harness/ports.ts";
import { lab, orders, seen, serveOrders, token } from "../admin/fixture.ts";

/** Starts a command line, whose output can be waited for. */
function run(
  { address }: { address: string },
  line: string,
  io = new FakeIo(),
  runtime?: FakeRuntime,
) {
  Object.assign(io.variables, { MYCNET_ADMIN: address, MYCNET_TOKEN: token, NO_COLOR: "1" });
  let written = () => {};
  io.stdout.write = (text) => (io.stdout.text += text, written());
  const ran = cli(line.split(" "), io, runtime);
  const shows = (wanted: RegExp) =>
    new Promise<void>((resolve, reject) => {
      const patience = setTimeout(
        () => reject(new Error(`no ${wanted} in ${io.stdout.text}${io.stderr.text}`)),
        60_000,
      );
      written = () => void (wanted.test(io.stdout.text) && resolve(clearTimeout(patience)));
      written();
    });
  return Object.assign(ran, { io, shows });
}

Deno.test("top shows what another node serves and fails, and gives the terminal back", async () => {
  await using it = await lab(2);
  const io = new FakeIo();
  io.stdout.isTerminal = true;
  const top = run(it, "top", io);
  await top.shows(/2 alive/);
  let stock = 1;
  serveOrders(it.cluster.nodes[1], () => assert.ok(stock, "no stock"));
  await it.cluster.nodes[0].client(orders).place({ item: "tea", count: 1, size: "small" });
  stock--;
  await top.shows(/node-2 .*no stock[^]*orders\/place +1 /);
  io.signal("SIGINT");
  const { code, out } = await top;
  assert.deepEqual([code, out.endsWith("\x1b[?1049l")], [exitCodes.ok, true]);
  const [piped, json] = await Promise.all([run(it, "top"), run(it, "top --json")]);
  assert.match(piped.out, /^test, seen from node-1 .*\n\nNODE/);
  assert.equal(JSON.parse(json.out).nodes.length, 2);
});

Deno.test("a thousand nodes fit a screen, the one in trouble first, and its words move no cursor", () => {
  const nodes = Array.from({ length: 1000 }, (_, at): ClusterNode => {
    const methods = [{
      service: "s",
      method: `m${at % 50}`,
      calls: 1,
      errors: 0,
      callRate: 10,
      errorRate: 0,
      p99Ms: at,
    }];
    const own = {
      at: 0,
      startedAt: 0,
      supervised: false,
      logLevel: "info",
      cpu: 0,
      methods,
    } as const;
    return {
      id: `n${at}`,
      type: "sclerotia",
      state: "alive",
      health: "healthy",
      failing: [],
      version: "",
      own,
    };
  });
  nodes[700] = {
    ...nodes[700],
    health: "unhealthy",
    failing: [{ check: "x", status: "unhealthy", reason: "\x1b[2J\nfull" }],
  };
  const io = new FakeIo();
  draw(new Output(io, false), {
    at: 0,
    cluster: "c",
    seenFrom: "n0",
    nodes,
    links: [],
    reach: {},
    halfConnected: [],
  }, 24);
  const lines = io.stdout.text.trimEnd().split("\n");
  assert.equal(lines.length, 24);
  assert.match(lines[3], /^n700 .*unhealthy: \ufffd\[2J full$/);
  assert.match(io.stdout.text, /and 988 more[^]*s\/m0 +20 +200 +0 +950\n/);
});

Deno.test("events and logs of another node are followed, also over a restart of the endpoint", async () => {
  await using it = await lab(2, { bindAddress: `127.0.0.1:${freePort()}` });
  const [first, second] = it.cluster.nodes;
  const [events, logs] = [
    run(it, "events -f --type config_changed"),
    run(it, "logs -f --level error"),
  ];
  const fail = () => {
    throw new Error("no \x1b scales");
  };
  second.serve(orders, { place: fail, track: fail, weigh: fail });
  await assert.rejects(first.client(orders).weigh({ name: "", parts: [] }));
  await logs.shows(/Z node-2 error .*no \\u001b scales/);
  logs.io.signal("SIGINT");
  assert.equal((await logs).code, exitCodes.ok);
  assert.match((await run(it, "logs --target node-2")).out, /scales/);
  assert.doesNotMatch((await run(it, "logs --target node-1")).out, /scales/);
  assert.match((await run(it, "logs --level loud")).err, /--level "loud": .*warn/);

  await run(it, "config set plugins.services.balancer round_robin --target node-2");
  await events.shows(/^\S+ node-2 config_changed by="admin at node-1"/);
  const { id } = JSON.parse((await run(it, "events --json --type config_changed")).out);
  assert.equal((await run(it, `events --type config_changed --after ${id}`)).out, "");
  await first.get(views).act(
    first.id,
    { do: "config", key: "plugins.admin.bodyTimeout", value: "9s" },
    "ada",
  );
  await events.shows(/^.* node-2 .*\n.* node-1 config_changed by=ada .*\n$/);
  events.io.signal("SIGINT");
  assert.equal((await events).code, exitCodes.ok);
});

/**
 * An endpoint whose route gives these answers in turn, and then takes the token no more. It has no
 * other route, so a command's further requests use up no answer.
 */
function scripted(path: string, ...answers: Response[]) {
  const server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, (request) => {
    if (new URL(request.url).pathname !== path) return new Response(null, { status: 404 });
    return answers.shift() ?? Response.json({ code: "unauthenticated" }, { status: 401 });
  });
  return Object.assign(server, { address: `127.0.0.1:${server.addr.port}` });
}

const streamOf = (...items: object[]) =>
  new Response(new Blob(items.map((it) => event("item", it))));

Deno.test("a log is followed over a restart with each line once, until the token is refused", async () => {
  const line = (node: string, at: number, message: string) => ({
    node,
    at,
    level: "info",
    message,
    fields: {},
  });
  const [old, last, twin] = [line("b", 5, "old"), line("a", 90, "last"), line("b", 7, "twin")];
  await using it = scripted(
    "/api/v1/cluster/logs",
    Response.json({ lines: [old, last] }),
    streamOf(old, last, twin, line("a", 80, "clock-set-back")),
    new Response("<html>", { status: 502 }),
    streamOf(old, twin, twin, line("b", 8, "meanwhile"), line("a", 99, "started")),
  );
  const { out, err, code } = await run(it, "logs -f --tail 1");
  assert.deepEqual(out.match(/\S+$/gm), [
    "last",
    "twin",
    "clock-set-back",
    "twin",
    "meanwhile",
    "started",
  ]);
  assert.match(err, /^.*closed the stream.*\nReconnected/);
  assert.equal(code, exitCodes.refused);
});

Deno.test("top says that a node has fallen silent, and asks it again", async () => {
  await using it = scripted(
    "/api/v1/cluster/watch",
    new Response(new ReadableStream({ start: (it) => it.enqueue(Uint8Array.of(10)) })),
  );
  const [io, runtime] = [new FakeIo(), new FakeRuntime()];
  io.stdout.isTerminal = true;
  const every = runtime.host.every.bind(runtime.host);
  runtime.host.every = (_, beat) => every(1, beat);
  const { out, code } = await run(it, "top", io, runtime);
  assert.match(out, /closed the stream/);
  assert.equal(code, exitCodes.refused);
});

Deno.test("--tail counts the events that are wanted, and a type that there is not is refused", async () => {
  await using it = await lab(1);
  await run(it, "config set plugins.services.balancer round_robin");
  assert.match((await run(it, "events --type node_started --tail 1")).out, /node_started/);
  assert.match((await run(it, "events --type nod_failed")).err, /did you mean "node_failed"/);
});

Deno.test("config and status say which changes are live, and which wait for a restart", async () => {
  await using it = await lab(2);
  for (const node of it.cluster.nodes) node.store("flags", z.int(), { tier: "latent" });
  const config = async (line: string) => (await run(it, `config ${line}`)).out;
  assert.match(await config("set node.connectionTimeout 7s"), /overridden .* \(live\)\n$/);
  assert.match(
    await config("set node.bindAddress 127.0.0.2:0 --all"),
    /^node-2: node.bindAddress waits for a restart, .* discards overrides.*\nnode-1: /,
  );
  assert.doesNotMatch(await config("get node"), /127.0.0.2/);
  assert.match(await config("diff"), /"7s" +live override\nnode.bindAddress waits/);
  assert.match((await run(it, "status")).out, /config +waits for a restart: node.bindAddress\n/);
  assert.equal(JSON.parse(await config("unset node.bindAddress --json")).live, true);
  assert.doesNotMatch((await run(it, "status")).out, /waits/);
  await it.cluster.nodes[0].reconfigure({ node: { bindAddress: "127.0.0.3:0" } });
  assert.match(
    await config("diff"),
    /"127.0.0.3:0" .* waits for a restart\n[^]* holds [\w ]+\.\n$/,
  );
});

Deno.test("config sets, shows, compares and takes back, on one node or all", async () => {
  await using it = await lab(2);
  await seen(it.cluster.nodes[0], ({ nodes }) => nodes.length === 2);
  const config = (line: string) => run(it, `config ${line}`);
  const key = "plugins.services.weights.big";
  assert.match((await config(`set ${key} 2 --all`)).out, /^node-2: .*\nnode-1: /);
  assert.match((await config(`set ${key} heavy`)).err, /weights.big/);
  assert.equal((await config(`set ${key} 3 --token ${it.viewer}`)).code, exitCodes.refused);
  assert.equal((await config(`get ${key}`)).out, "2\n");
  assert.deepEqual(JSON.parse((await config("diff --json --target node-2")).out), {
    differences: [{ key, to: 2 }],
  });
  await config(`unset ${key}`);
  assert.equal((await config("diff")).out, "no differences\n");
  assert.match((await config("diff node-2")).out, /weights.big +- +2\n/);
  assert.equal((await config("get plugins.admin.token")).out, '"(hidden)"\n');
  assert.match((await config("get plugins.admn")).err, /not set.*"admin"/);
  // This one restarts the link by which it is asked for.
  assert.equal((await config("set node.rack r7 --target node-2")).err, "");
  assert.equal((await config("get node.rack --target node-2")).out, '"r7"\n');
  for (const line of ["put", "set a", "set a {b", "get --all"]) {
    assert.equal((await config(line)).code, exitCodes.usage, line);
  }
});
