/**
 * Link profiles: adaptation to a throttled network, the cost of signatures, and the compression
 * algorithms.
 *
 *     deno run -A bench/adaptive.ts [--seconds 1] [--inflight 1,256] [--json]
 *
 * Two nodes echo messages over mutual TLS. The first table needs root, `ip` and `tc`: the network
 * between two namespaces is limited to 10 Mbit/s each way and then released. In each phase, an
 * adaptive link is measured for `--seconds`, starting 5 s after the change.
 */
import { fileURLToPath } from "node:url";
import { Namespaces, namespacesMissing } from "../tests/harness/namespaces.ts";
import { cpuOf } from "./lib/cpu.ts";
import { delay } from "./lib/delay.ts";
import type { BenchOptions } from "./lib/options.ts";
import { makePairCluster } from "./lib/pair.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import type { AdaptiveNode, Progress } from "./programs/adaptive.ts";

type Profile = AdaptiveNode["profile"];
type Row = Report["rows"][number];

const program = fileURLToPath(new URL("./programs/adaptive.ts", import.meta.url));
const bulk = { inFlight: 16, bytes: 32 * 1024 };
const adaptMs = 5000;
const warmUpMs = 1000;

const fixed: Readonly<Record<string, Profile>> = {
  "none": { compression: "none" },
  "zstd low": { compression: "low" },
  "zstd medium": { compression: "medium" },
  "zstd high": { compression: "high" },
};
const adaptive: Readonly<Record<string, Profile>> = {
  "adaptive by capability": { adaptation: { strategy: "capability-based" } },
  "adaptive by bandwidth": { adaptation: { strategy: "bandwidth-based" } },
};

/** Two linked nodes with one profile. */
class EchoPair implements AsyncDisposable {
  readonly #stack = new AsyncDisposableStack();
  readonly #programs: Program<string>[] = [];

  static async start(profile: Profile, spaces?: Namespaces): Promise<EchoPair> {
    const pair = new EchoPair();
    await using cleanup = new AsyncDisposableStack();
    cleanup.use(pair);
    const { stateDir } = pair.#stack.use(await makePairCluster());
    for (const id of ["server", "client"] as const) {
      const bindAddress = `${spaces?.address(id) ?? "127.0.0.1"}:0`;
      const node: AdaptiveNode = {
        id,
        stateDir,
        bindAddress,
        profile,
        seed: pair.#programs[0]?.ready,
      };
      const line = [Deno.execPath(), "run", "--allow-all", program, JSON.stringify(node)];
      const started = await Program.command<string>(spaces?.inside(id, line).flat() ?? line);
      pair.#programs.push(pair.#stack.use(started));
    }
    cleanup.move();
    return pair;
  }

  get client(): Program<string> {
    return this.#programs[1];
  }

  /** Measures the running load. CPU time is that of both processes. */
  async measure(seconds: number, bytes: number) {
    const { result: [from, to], us } = await cpuOf(this.#programs, async () => {
      const first = await this.client.ask<Progress>("progress");
      await delay(seconds * 1000);
      return [first, await this.client.ask<Progress>("progress")];
    });
    const calls = to.calls - from.calls;
    const perSecond = calls * 1000 / (to.atMs - from.atMs);
    return {
      perSecond,
      megabytes: perSecond * bytes / 1e6,
      cpuUs: (us[0] + us[1]) / calls,
      ratio: calls * bytes / (to.wireBytes - from.wireBytes),
      state: to.state,
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#programs[1]?.ask("stop").catch(() => {}); // It may have exited.
    await this.#stack.disposeAsync();
  }
}

async function throttle(spaces: Namespaces, on: boolean): Promise<void> {
  const limit = ["tbf", "rate", "10mbit", "burst", "32kb", "latency", "100ms"];
  for (const id of ["server", "client"]) {
    const tc = ["tc", "qdisc", on ? "add" : "del", "dev", "eth0", "root", ...on ? limit : []];
    const [command, args] = spaces.inside(id, tc);
    const { success, stderr } = await new Deno.Command(command, { args: [...args] }).output();
    if (!success) throw new Error(`${tc.join(" ")}: ${new TextDecoder().decode(stderr)}`);
  }
}

async function measurePhases(profile: Profile, seconds: number) {
  await using spaces = await Namespaces.create(["server", "client"]);
  await using pair = await EchoPair.start(profile, spaces);
  await pair.client.ask("start", bulk);
  await delay(warmUpMs);
  const phase = async (limited: boolean) => {
    await throttle(spaces, limited);
    await delay(profile?.adaptation === undefined ? warmUpMs : adaptMs);
    return await pair.measure(seconds, bulk.bytes);
  };
  return { slow: await phase(true), fast: await phase(false) };
}

/** Measures adaptive links beside each fixed setting, throttled and released. */
export async function benchAdaptive({ seconds }: BenchOptions): Promise<Report> {
  const missing = namespacesMissing();
  const rows: Row[] = missing === undefined ? [] : [{ setting: `skipped: ${missing}` }];
  const best = { slow: 0, fast: 0 };
  for (const [setting, profile] of Object.entries(missing ? {} : { ...fixed, ...adaptive })) {
    const { slow, fast } = await measurePhases(profile, seconds);
    const row = { setting, slow: slow.megabytes, fast: fast.megabytes };
    if (setting in fixed) {
      best.slow = Math.max(best.slow, row.slow);
      best.fast = Math.max(best.fast, row.fast);
      addRows(rows, row);
    } else {
      const shares = { slowShare: row.slow / best.slow, fastShare: row.fast / best.fast };
      addRows(rows, { ...row, ...shares, slowState: slow.state, fastState: fast.state });
    }
  }
  return {
    bench: "adaptive",
    what: "32 KiB JSON echoes, 16 in flight (target: 0.9 of the best fixed setting after 5 s)",
    columns: [
      { key: "setting", title: "setting" },
      { key: "slow", title: "10 Mbit/s: MB/s" },
      { key: "slowShare", title: "of best" },
      { key: "slowState", title: "state" },
      { key: "fast", title: "released: MB/s" },
      { key: "fastShare", title: "of best" },
      { key: "fastState", title: "state" },
    ],
    rows,
  };
}

/** Measures the CPU cost of encryption level `high` beside `standard`. */
export async function benchSignatures(
  { seconds, inFlight: counts }: BenchOptions,
): Promise<Report> {
  const rows: Row[] = [];
  const bytes = 64;
  await using standard = await EchoPair.start({ encryption: "standard" });
  await using high = await EchoPair.start({ encryption: "high" });
  for (const inFlight of counts) {
    let baselineUs: number | undefined;
    for (const [level, pair] of Object.entries({ standard, high })) {
      await pair.client.ask("start", { inFlight, bytes });
      await delay(warmUpMs);
      const { perSecond, cpuUs } = await pair.measure(seconds, bytes);
      await pair.client.ask("stop");
      baselineUs ??= cpuUs;
      addRows(rows, { level, inFlight, perSecond, cpuUs, factor: cpuUs / baselineUs });
    }
  }
  return {
    bench: "adaptive",
    what: "64-byte echoes by encryption level, with the CPU time of both nodes",
    columns: [
      { key: "level", title: "encryption" },
      { key: "inFlight", title: "in flight" },
      { key: "perSecond", title: "calls/s" },
      { key: "cpuUs", title: "CPU µs/call" },
      { key: "factor", title: "times standard" },
    ],
    rows,
  };
}

/** Measures the compression algorithms on loopback. */
export async function benchAlgorithms({ seconds }: BenchOptions): Promise<Report> {
  const rows: Row[] = [];
  for (const algorithm of ["none", "zstd", "lz4", "snappy"] as const) {
    await using pair = await EchoPair.start({ compressions: [algorithm] });
    await pair.client.ask("start", bulk);
    await delay(warmUpMs);
    addRows(rows, await pair.measure(seconds, bulk.bytes));
  }
  return {
    bench: "adaptive",
    what: "32 KiB JSON echoes on loopback, 16 in flight, with the CPU time of both nodes",
    columns: [
      { key: "state", title: "algorithm" },
      { key: "megabytes", title: "MB/s" },
      { key: "ratio", title: "compression ratio" },
      { key: "cpuUs", title: "CPU µs/call" },
    ],
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchAdaptive, benchSignatures, benchAlgorithms], {
    takesMinutes: 2,
    defaults: { seconds: 1 },
  });
}
