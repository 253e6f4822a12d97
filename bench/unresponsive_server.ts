/**
 * One server of three falls silent under 10,000 calls a second, and no socket says so.
 *
 *     deno run -A bench/unresponsive_server.ts [--seconds 3] [--peers moleculer,grpc] [--no-install] [--json]
 *
 * Either its process is stopped (SIGSTOP), or its cable is pulled: a router between network
 * namespaces drops its packets, which takes root. Calls go on for `--seconds` before that, and for
 * four times as long after it. They are idempotent, go over plaintext TCP, and have 5 s each, as
 * ours do by default, since those of the peers would have no end; all else is as it comes. Ours do
 * not gossip: what the client finds out, it finds out by itself.
 */
import { fileURLToPath } from "node:url";
import { Namespaces, namespacesMissing } from "../tests/harness/namespaces.ts";
import { freePort } from "../tests/harness/ports.ts";
import { delay } from "./lib/delay.ts";
import type { BenchOptions } from "./lib/options.ts";
import { peerCommand, PeerMissing } from "./lib/comparison.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import { lateMs, type Outcome } from "./lib/open_loop_load.ts";
import type { Role } from "./programs/silence.ts";

const program = fileURLToPath(new URL("./programs/silence.ts", import.meta.url));
const perSecond = 10_000;
const timeoutMs = 5000;
const servers = ["a", "b", "c"];
const roles = [...servers, "client"];
const faults = ["SIGSTOP", "cable pulled"] as const;
const peerTitles = { moleculer: "Moleculer 0.15", grpc: "grpc-js" } as const;

type Row = Report["rows"][number];

/** Measures calls while a server is silent. */
export async function benchUnresponsiveServer(
  { seconds, peers, install }: BenchOptions,
): Promise<Report> {
  const rows: Row[] = [];
  const add = async (of: string, command: readonly string[]) => {
    for (const fault of faults) {
      const missing = fault === "cable pulled" ? namespacesMissing() : undefined;
      if (missing !== undefined) addRows(rows, { of, fault: `${fault}, skipped: ${missing}` });
      else addRows(rows, { of, fault, ...await measure(command, fault, seconds * 1000) });
    }
  };
  await add("mycnet", [Deno.execPath(), "run", "--allow-all", program]);
  for (const name of peers.filter((it) => it === "moleculer" || it === "grpc")) {
    try {
      await using stack = new AsyncDisposableStack();
      await add(peerTitles[name], await peerCommand(stack, `${name}_silence.mjs`, install));
    } catch (error) {
      if (!(error instanceof PeerMissing)) throw error;
      console.error(`silence: ${name} SKIPPED: ${error.message}`);
      addRows(rows, { of: peerTitles[name], fault: `skipped: ${error.message}` });
    }
  }
  return {
    bench: "silence",
    what: `one server of three is silent for ${4 * seconds} s (target: no call fails)`,
    columns: [
      { key: "of", title: "of" },
      { key: "fault", title: "fault" },
      { key: "perSecond", title: "made/s" },
      { key: "failed", title: "failed" },
      { key: "late", title: `answered after more than ${lateMs} ms` },
      { key: "longest", title: "longest call ms" },
      { key: "until", title: "last of those made after ms" },
    ],
    rows,
  };
}

async function measure(
  command: readonly string[],
  fault: typeof faults[number],
  ms: number,
): Promise<Row> {
  await using stack = new AsyncDisposableStack();
  const spaces = fault === "cable pulled" ? stack.use(await Namespaces.create(roles)) : undefined;
  const addresses = Object.fromEntries(
    roles.map((it) => [it, `${spaces?.address(it) ?? "127.0.0.1"}:${freePort()}`]),
  );
  const programs: Record<string, Program> = {};
  for (const role of roles) {
    const argument: Role = { role, addresses, timeoutMs };
    const line = [...command, JSON.stringify(argument)];
    programs[role] = stack.use(await Program.command(spaces?.inside(role, line).flat() ?? line));
  }
  const { client } = programs;
  await allAnswer(client);
  await client.ask("steady", { perSecond, ms }); // Compilers have their fill.
  const [victim, ...others] = roles;
  const strike = async () => {
    await delay(ms);
    if (spaces === undefined) {
      stack.defer(() => programs[victim].thaw());
      return await programs[victim].freeze();
    }
    for (const other of others.toReversed()) {
      await spaces.cut(victim, other);
      stack.defer(() => spaces.heal(victim, other));
    }
  };
  const [{ made, failed, late, longestMs, troubleUntilMs }] = await Promise.all([
    client.ask<Outcome>("steady", { perSecond, ms: 5 * ms }),
    strike(),
  ]);
  return {
    perSecond: Math.round(made * 1000 / (5 * ms)),
    failed,
    late,
    longest: Math.ceil(longestMs),
    until: Math.max(0, Math.round(troubleUntilMs - ms)),
  };
}

/** Waits until every server gets calls: the silence of one that gets none would show nothing. */
async function allAnswer(client: Program): Promise<void> {
  const heard = new Set<string>();
  for (let asked = 0; heard.size < servers.length; asked++) {
    if (asked === 3000) throw new Error(`of ${servers} only ${[...heard]} get calls`);
    // While they are still finding each other a call may fail.
    await client.ask<string>("who").then((it) => heard.add(it), () => {});
    await delay(10);
  }
}

if (import.meta.main) await runBenches([benchUnresponsiveServer], { takesMinutes: 3 });
