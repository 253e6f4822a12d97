/**
 * A node that uses every feature without a pause, and logs each acknowledged write and each failure as
 * a line of JSON in `<folder>/<label>.log`. Its argument is a {@linkcode NodeRole} as JSON.
 *
 * A line on its standard input is a {@linkcode Check}. When the input ends, the node stops in order.
 */
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import process from "node:process";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { cronRecords } from "../../../plugins/shared/coordination/cron_records.ts";
import { createNode, defineService } from "../../../mod.ts";
import { account, hostAccounts, transfer } from "./accounts.ts";
import { WorkLoad } from "./work_load.ts";
import { waitFor } from "../../harness/wait.ts";

/** What a process is. */
export interface NodeRole {
  readonly config: string;
  readonly folder: string;
  /** `<node id>.<number of the start>`. */
  readonly label: string;
}

/** Asks a node to prove that every feature works between it and the other processes. */
export interface Check {
  readonly step: number;
  /** The labels of all running processes. */
  readonly labels: readonly string[];
  /** How many runs `mycnet cron run` has started. `mycnet store set` wrote the same number. */
  readonly manualRuns: number;
}

/** One line of the log. */
export interface LoadEvent {
  readonly kind:
    | "failed"
    | "sent"
    | "received"
    | "counter"
    | "region"
    | "cron"
    | "session"
    | "transfer"
    | "job"
    | "run";
  readonly value: string | number;
}

const { config, folder, label }: NodeRole = JSON.parse(Deno.args[0]);
using file = Deno.openSync(`${folder}/${label}.log`, { create: true, append: true });
const encoder = new TextEncoder();
const log = (kind: LoadEvent["kind"], value: LoadEvent["value"]): void =>
  void file.writeSync(encoder.encode(`${JSON.stringify({ kind, value })}\n`));

const probe = defineService("probe", {
  version: 1,
  methods: {
    // Not idempotent, so that no retry hides a failure.
    label: { input: z.null(), output: z.string() },
    repeat: { input: z.number(), stream: z.string() },
  },
});

await using node = await createNode({ config });
node.serve(probe, {
  label: () => label,
  async *repeat(count) {
    for (let at = 0; at < count; at++) yield await Promise.resolve(label);
  },
});
node.handle("custom.note", (bytes) => log("received", new TextDecoder().decode(bytes)));
node.cron("shared", "* * * * * *", ({ at }) => log("cron", at.getTime()));
node.cron(`only-${label}`, "* * * * * *", () => {});
node.cron("manual", "0 0 29 2 *", () => {});

// Long enough for a busy machine. A call that is refused or lost fails at once all the same.
const timeout = "60s";
const client = node.client(probe, { timeout });
const counters = node.store("counters", z.number());
const presence = node.store("presence", z.number(), { tier: "latent" });
let peers: readonly string[] = [];
let sent = 0;
const stopping = new AbortController();

type Features = Readonly<Record<string, () => Promise<unknown>>>;

function sessionFeatures(): Features {
  hostAccounts(node);
  return {
    session: async () => log("session", await node.session(account, "counter").add(1, { timeout })),
    async transfer() {
      const { sum, received } = await transfer(node, "payer", "payee");
      assert.equal(sum, 0);
      log("transfer", received);
    },
  };
}

const work = new WorkLoad(node);

/** Finishes the run that this node id started at a check, and that has waited through a restart. */
async function finishRunOf(step: number): Promise<void> {
  if (step > 0) log("run", await work.finishRun(`${node.id}-${step}`));
}

const features: Features = {
  ...sessionFeatures(),
  job: async () => log("job", await work.runJob()),
  async run() {
    const id = crypto.randomUUID();
    await work.startRun(id);
    log("run", await work.finishRun(id));
  },
  call: () => client.label(null),
  stream: async () => assert.equal((await Array.fromAsync(client.repeat(5))).length, 5),
  async message() {
    for (const peer of peers) {
      const note = `${label} to ${peer} #${++sent}`;
      await node.send(peer, "custom.note", encoder.encode(note), { reliability: "guaranteed" });
      log("sent", note);
    }
  },
  // Only the lock keeps two nodes from writing the same number.
  async lock() {
    await using lock = await node.lock("counter", { wait: timeout });
    const value = (await counters.get("locked") ?? 0) + 1;
    await counters.set("locked", value, { under: lock });
    log("counter", value);
  },
  async region() {
    await using region = await node.memory("tally", {
      bytes: 4096,
      wait: timeout,
      requireBackup: true,
    });
    const value = ++new Uint32Array(region.bytes.buffer, region.bytes.byteOffset, 1)[0];
    await region.commit();
    log("region", value);
  },
};
const rounds = new Map(Object.keys(features).map((name) => [name, 0]));
/** The others take several commits, and run less often so that they cannot fill a slow machine. */
const cheapFeatures = new Set(["call", "stream", "message", "session"]);

async function repeat(name: string): Promise<void> {
  const pauseMs = cheapFeatures.has(name) ? 300 : 1500;
  while (!stopping.signal.aborted) {
    await features[name]().catch((error) => log("failed", `${label} ${name}: ${error}`));
    rounds.set(name, rounds.get(name)! + 1);
    await new Promise((resume) => setTimeout(resume, pauseMs));
  }
}

/** Waits until three voters and all processes are there, and none of them is still being dialled. */
async function formed(labels: readonly string[]): Promise<void> {
  await waitFor(
    "answers from all processes",
    () =>
      Promise.all(labels.map((it) => client.label(null, { node: it.split(".")[0] })))
        .then((answers) => answers.join() === labels.join(), () => false),
  );
  await waitFor("all voters", () =>
    node.get(coordination).status().then(
      ({ voters }) => voters.length === labels.length,
      () => false,
    ));
}

async function check({ step, labels, manualRuns }: Check): Promise<void> {
  const before = new Map(rounds);
  await finishRunOf(step - 1);
  await work.startRun(`${node.id}-${step}`);
  await presence.set(label, step);
  for (const other of labels) {
    const to = { node: other.split(".")[0] };
    assert.equal(await client.label(null, to), other);
    assert.deepEqual(await Array.fromAsync(client.repeat(2, to)), [other, other]);
    for await (const { value } of presence.watch(other)) if (value === step) break;
    await waitFor(
      "a cron run on the other node",
      async () => (await runsOf(`only-${other}`)).some((it) => it.state === "done"),
    );
  }
  assert.equal((await runsOf("manual")).filter((it) => it.state === "done").length, manualRuns);
  assert.equal(await counters.get("manual") ?? 0, manualRuns);
  await waitFor(
    "two rounds of each feature",
    () => [...rounds].every(([name, count]) => count >= before.get(name)! + 2),
  );
}

async function runsOf(job: string) {
  return (await cronRecords(node.get(coordination))).find((it) => it.name === job)?.runs ?? [];
}

let lastStep = 0;
let load: Promise<unknown> | undefined;
for await (const line of createInterface({ input: process.stdin })) {
  if (line === "finish") {
    stopping.abort();
    await load;
    await finishRunOf(lastStep);
    await waitFor("an empty outbox", () => node.metrics().communication.outbox_messages === 0);
    console.log(JSON.stringify({ event: "finished" }));
    continue;
  }
  const asked: Check = JSON.parse(line);
  await formed(asked.labels);
  peers = asked.labels.map((it) => it.split(".")[0]).filter((it) => it !== node.id);
  load ??= Promise.all(Object.keys(features).map(repeat));
  await check(asked);
  lastStep = asked.step;
  console.log(JSON.stringify({ event: `checked ${asked.step}` }));
}
stopping.abort();
await load;
