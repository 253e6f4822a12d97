import assert from "node:assert/strict";
import { rootPath, startDeno, tempFolder } from "../tests/harness/processes.ts";
import { benchBaseline } from "./baseline.ts";
import { benchBroadcast } from "./broadcast.ts";
import { benchBulk } from "./bulk.ts";
import { benchCommands } from "./commands.ts";
import { coresOf, onCore, placed } from "./lib/cores.ts";
import { type BenchOptions, defaultOptions, parseOptions, transports } from "./lib/options.ts";
import { documentOf, renderDocument, renderReport, renderRow, type Report } from "./lib/report.ts";
import { alternate, median, orderOfRound, ratioOfMedians } from "./lib/rounds.ts";
import { benchDiscovery } from "./discovery.ts";
import { benchMemory } from "./memory.ts";
import { benchMixedOverload } from "./mixed_overload.ts";
import { benchOneWay } from "./oneway.ts";
import { benchOpenPages } from "./open_pages.ts";
import { benchComparison } from "./comparison.ts";
import { benchPolicy } from "./policy.ts";
import { benchPriorities } from "./priorities.ts";
import { benchRoutingRules } from "./routing_rules.ts";
import { benchUnresponsiveServer } from "./unresponsive_server.ts";
import { benchStart } from "./start.ts";
import { assertFigures } from "./testing.ts";
import { benchTopics } from "./topics.ts";

/** So little that it says nothing, and shows that everything runs. */
const tiny: BenchOptions = {
  ...defaultOptions,
  seconds: 0.02,
  rounds: 1,
  inFlight: [2],
  links: 2,
  starts: 1,
};

Deno.test("the bench of the raw limits measures every kind of socket", async () => {
  const report = await benchBaseline(tiny);
  assert.deepEqual(
    report.rows.map(({ socket, body }) => `${socket}, ${body}`),
    ["memory", "Deno TCP", "node:net", "node:tls"].flatMap((socket) =>
      ["64 bytes", "MessagePack"].map((body) => `${socket}, ${body}`)
    ),
  );
  assertFigures(report, ["inFlight", "perSecond", "p50", "p99"]);
});

Deno.test("the bench of silence stops a server and pulls a cable, or says why not", async () => {
  const report = await benchUnresponsiveServer({ ...tiny, peers: [] });
  assert.match(report.rows.map((it) => it.fault).join(), /^SIGSTOP,cable pulled/);
  assertFigures(report, ["perSecond", "longest"]);
});

Deno.test("the bench of calls sets messages and typed calls beside a bare echo", async () => {
  // A child process with its own TMPDIR, so that any file left there is this benchmark's.
  await using folder = await tempFolder();
  const args = ["--json", "--seconds", "0.02", "--rounds", "1", "--inflight", "2"];
  await using child = startDeno(["run", "--allow-all", `${rootPath}bench/calls.ts`, ...args], {
    env: { TMPDIR: folder.path },
  });
  assert.ok((await child.ended()).success, child.stderr.join("\n"));
  const report: Report = JSON.parse(child.stdout.join("\n")).reports[0];
  assert.deepEqual(
    report.rows.map(({ transport, what }) => `${transport}: ${what}`),
    transports.flatMap((transport) =>
      ["request", "typed call", "bare + MessagePack"].map((what) => `${transport}: ${what}`)
    ),
  );
  assertFigures(report, [
    "ratio",
    "perSecond",
    "barePerSecond",
    "cpu",
    "bareCpu",
    "p50",
    "bareP50",
    "p99",
    "bareP99",
  ]);
  assert.deepEqual([...Deno.readDirSync(folder.path)], []);
});

Deno.test("the bench of memory tells what a node and a link cost", async () => {
  const report = await benchMemory(tiny);
  assert.deepEqual(report.rows.map((it) => it.what), [
    "an empty process",
    "a node, idle",
    "a bare server, 2 connections",
    "a node, 2 links",
    "a stalled peer: 200 senders that wait",
    "a stalled peer: 200 senders that do not wait",
  ]);
  assertFigures(report, ["resident", "sent"]);
});

Deno.test("the bench of open pages measures the gateway and the server", async () => {
  assertFigures(await benchOpenPages(tiny, 3, 50), ["empty", "resident", "cpu"]);
});

Deno.test("the bench of one-way messages has a row for each promise and kind of socket", async () => {
  const report = await benchOneWay(tiny);
  assert.deepEqual(
    report.rows.map(({ transport, promised }) => `${transport}: ${promised}`),
    ["tcp", "tls"].flatMap((transport) =>
      ["best-effort", "high", "guaranteed"].map((promised) => `${transport}: ${promised}`)
    ),
  );
  assertFigures(report, ["perSecond", "barePerSecond", "ratio"]);
});

Deno.test("the bench of streams of bytes sets them beside a bare copy", async () => {
  const report = await benchBulk({ ...tiny, seconds: 0.5 });
  assert.deepEqual(report.rows.map((it) => it.transport), ["tcp", "tls"]);
  assertFigures(report, ["ratio", "floor", "rate", "bareRate"]);
});

Deno.test("the bench of priorities tells what a stream and calls leave each other", async () => {
  // In a shorter round, a busy machine may not run the stream at all.
  const report = await benchPriorities({ ...tiny, seconds: 0.5, transports: ["memory", "tcp"] });
  assert.deepEqual(report.rows.map(({ transport, calls }) => `${transport}: ${calls}`), [
    "tcp: every 3 ms",
    "tcp: back to back",
  ]);
  assertFigures(report, ["kept", "p50", "p99", "rate", "aloneRate", "aloneP50", "aloneP99"]);
});

Deno.test("the bench of peers measures those that are installed and names those that are not", async () => {
  const report = await benchComparison({ ...tiny, install: false });
  const names = report.rows.map((it) => String(it.peer));
  for (const name of tiny.peers) {
    assert.ok(names.some((it) => it.toLowerCase().startsWith(name)), `${name} is in no row`);
  }
  const measured = report.rows.filter((it) => it.inFlight !== undefined);
  if (measured.length > 0) {
    assertFigures({ ...report, rows: measured }, ["ratio", "perSecond", "theirPerSecond"]);
  }
  for (const { what, ratio } of report.rows) {
    if (ratio === undefined) assert.match(String(what), /^skipped: .+/);
  }
});

Deno.test("the bench of routing rules measures CPU time and a canary's share", async () => {
  const { rows } = await benchRoutingRules(tiny);
  assert.deepEqual(
    rows.map((it) => Number.isFinite(it.ratio?.value ?? it.share)),
    Array(7).fill(true),
  );
});

Deno.test("the bench of the policy sets confined devices beside free ones", async () => {
  const { rows } = await benchPolicy(tiny, 3);
  assert.deepEqual(rows.map((it) => it.policy), ["no rule", "one rule"]);
  assert.ok(rows.every((it) => it.perSecond > 0));
});

Deno.test("processes are placed on cores where the system lets us, and the report says where", () => {
  assert.deepEqual(coresOf("free"), {});
  assert.match(placed("free"), /by the system/);
  assert.deepEqual(onCore(undefined, ["echo"]), ["echo"]);
  assert.deepEqual(onCore(1, ["echo", "it"]), ["taskset", "-c", "1", "echo", "it"]);
  const apart = coresOf("apart");
  if (apart.server !== undefined) {
    assert.notEqual(apart.server, apart.caller);
    assert.match(placed("together"), /on one core/);
  }
});

Deno.test("the bench of starts times an empty program, a program and the command line", async () => {
  const report = await benchStart(tiny);
  assert.deepEqual(report.rows.map((it) => it.what), [
    "an empty program",
    "with the libraries imported",
    "and the sources read, not run",
    "createNode in a program",
    "mycnet node",
    "mycnet node, bundled",
  ]);
  assertFigures(report, ["ms", "least", "ratio"]);
});

Deno.test("the bench of discovery finds a node by a seed, and by whatever server there is", async () => {
  const report = await benchDiscovery(tiny);
  assert.equal(report.rows[0]!.what, "a seed");
  assertFigures(report, ["ms", "least", "most"]);
});

Deno.test("sides take turns, and every round begins with another one", async () => {
  const order: string[] = [];
  const side = (name: string) => () => Promise.resolve(order.push(name));
  const results = await alternate(2, { ours: side("ours"), bare: side("bare") });
  assert.deepEqual(order, ["ours", "bare", "bare", "ours"]);
  assert.deepEqual(results, { ours: [1, 4], bare: [2, 3] });
});

Deno.test("each side follows each other side equally often", () => {
  for (const sides of [3, 4, 5]) {
    const orders = Array.from({ length: 2 * sides }, (_, round) => orderOfRound(round, sides));
    const pairs = orders.flatMap((it) => it.slice(1).map((side, at) => `${it[at]} ${side}`));
    const counts = Array.from(Map.groupBy(pairs, String).values(), (it) => it.length);
    assert.deepEqual(counts, Array(sides * (sides - 1)).fill(2));
  }
});

Deno.test("medians are the middle, and a ratio is that of two medians", () => {
  assert.equal(median([3, 1, 2]), 2);
  assert.equal(median([4, 1, 2, 3]), 2.5);
  // The median of the rounds' own ratios would be 1.2, beside the figures 50 and 100.
  const ratio = ratioOfMedians([50, 30, 120], [200, 25, 100]);
  assert.deepEqual(ratio, { value: 0.5, least: 0.25, most: 1.2 });
  const large = { value: 334.4, least: 9.96, most: 1234 };
  assert.equal(
    renderRow({ ratio, large, none: undefined }),
    "ratio: 0.50 (0.25 to 1.2); large: 330 (10 to 1,200)",
  );
});

Deno.test("options are read from arguments, and a wrong one is named", () => {
  assert.deepEqual(parseOptions([]), defaultOptions);
  assert.deepEqual(
    parseOptions(["--seconds", "0.5", "--inflight", "1,8", "--transports", "tcp,tls", "--json"]),
    { ...defaultOptions, seconds: 0.5, inFlight: [1, 8], transports: ["tcp", "tls"], json: true },
  );
  assert.throws(() => parseOptions(["--seconds", "soon"]), /--seconds: a number from 0.01/);
  assert.throws(() => parseOptions(["--inflight", "1,many"]), /--inflight: a number from 1/);
  assert.deepEqual(parseOptions(["--peers", "nats,erlang", "--no-install"]).peers, [
    "nats",
    "erlang",
  ]);
  assert.equal(parseOptions(["--placement", "together"]).placement, "together");
  assert.equal(parseOptions(["--minutes", "0.5"]).minutes, 0.5);
  assert.throws(() => parseOptions(["--placement", "here"]), /--placement: some of apart,/);
  assert.throws(() => parseOptions(["--minutes", "0"]), /--minutes: a number from 0.01/);
  assert.deepEqual(parseOptions(["--members", "10,100"]).members, [10, 100]);
  assert.throws(() => parseOptions(["--members", "10,2"]), /--members: a number from 3/);
  assert.throws(() => parseOptions(["--transports", "carrier-pigeon"]), /memory,tcp,tls expected/);
  assert.throws(() => parseOptions(["--secnds", "1"]), /secnds/);
});

Deno.test("a report reads as a table, figures to the right, and names its machine", () => {
  const report: Report = {
    bench: "example",
    what: "what it is",
    columns: [{ key: "what", title: "what" }, { key: "perSecond", title: "calls/s" }],
    rows: [{ what: "ours", perSecond: 1234567 }, { what: "none" }, {
      what: "few",
      perSecond: 0.123,
    }],
  };
  assert.deepEqual(renderReport(report).split("\n"), [
    "",
    "example: what it is",
    "",
    "| what |   calls/s |",
    "| ---- | --------: |",
    "| ours | 1,234,567 |",
    "| none |           |",
    "| few  |     0.123 |",
  ]);
  const text = renderDocument(documentOf([report], { before: [1, 2, 3], after: [4, 5, 6] }));
  assert.match(text, /^Deno \d+\.\d+.* cores, /);
  assert.match(text, /load average before 1 2 3, after 4 5 6/);
});

Deno.test("the bench of broadcasts sets the gateway beside a bare server", async () => {
  const report = await benchBroadcast({ ...tiny, install: false }, 3);
  assert.deepEqual(report.rows.slice(0, 2).map((it) => it.server), ["bare Deno", "mycnet"]);
  assertFigures(report, ["perSecond", "ratio"]);
});

Deno.test("the bench of topics counts deliveries, beside NATS if that is installed", async () => {
  assertFigures(await benchTopics({ ...tiny, install: false }, [1]), ["ours"]);
});

Deno.test("the bench of commands sets each beside its peer", async () => {
  const report = await benchCommands({ ...tiny, size: 50 });
  assert.equal(report.rows.length, 4);
  assertFigures(report, ["ours", "theirs", "ratio"]);
});

Deno.test("the bench of a mixed overload offers it from a worker and from the hosts", async () => {
  const { rows } = await benchMixedOverload({ ...tiny, seconds: 1, limit: 512 });
  assert.deepEqual([...new Set(rows.map((it) => it.from))], ["a worker", "the hosts"]);
});
