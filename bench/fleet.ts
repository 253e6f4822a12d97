/**
 * Devices that can only dial out to three hubs: whole nodes in the simulator, with default limits.
 *
 *     deno run -A bench/fleet.ts [--members 30,100] [--json]
 *
 * An office node calls every device through the hubs, with pauses of five seconds. During faults the
 * calls are idempotent. Otherwise they are not, so that no retry hides a lost call. Traffic is the
 * payload that a device sends and receives, without the headers of TLS and TCP.
 */
import { simulate, type Simulation } from "../simulation.ts";
import { Fleet } from "../tests/simulation/fleet.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

type Row = Report["rows"][number];
const pauseMs = 5000;
/** Longer than the 100 s after which a node asks about the nodes that it has not heard of. */
const idleMs = 120_000;

/** Only links reach a device, so their counter has all that it receives. */
function deviceBytes(sim: Simulation, { devices }: Fleet): number {
  let bytes = 0;
  for (const { machine, value } of devices) {
    bytes += sim.network.machine(machine).sent.bytes + value.metrics().communication.bytes_received;
  }
  return bytes / devices.length;
}

async function measure(sim: Simulation, devices: number): Promise<Row[]> {
  const fleet = new Fleet(sim);
  const rows: Row[] = [];
  const record = (phase: string, figures: Row, errors: readonly string[] = []): void => {
    const falseFailures = fleet.falseFailures.splice(0);
    addRows(rows, { devices, phase, ...figures, falseFailures: falseFailures.length });
    for (const line of [...errors.slice(0, 3), ...falseFailures.slice(0, 3)]) console.error(line);
  };
  await fleet.start(devices);
  const before = deviceBytes(sim, fleet);
  await sim.run(idleMs);
  record("idle", { bytes: (deviceBytes(sim, fleet) - before) / (idleMs / 1000) });
  const phases = [
    ["first calls", "charge", () => sim.run(pauseMs)],
    ["all addresses change", "read", () => fleet.changeAddresses()],
    ["the hubs restart", "charge", () => fleet.restartHubs()],
    ["a hub loses power", "read", () => fleet.crashHub()],
  ] as const;
  for (const [phase, method, event] of phases) {
    const { calls, errors, slowestMs } = await fleet.callDuring(event, method, pauseMs);
    record(phase, { calls, failed: errors.length, slowestMs }, errors);
  }
  return rows;
}

/** Measures each size. */
export async function benchFleet({ members }: BenchOptions): Promise<Report> {
  const rows: Row[] = [];
  for (const size of members) {
    const options = { seed: 1, runs: 1, maxEvents: Infinity, stopNodes: false } as const;
    addRows(rows, ...(await simulate(options, (sim) => measure(sim, size))).value);
  }
  return {
    bench: "fleet",
    what: "calls to simulated devices behind NAT, through three hubs",
    columns: [
      { key: "devices", title: "devices" },
      { key: "phase", title: "phase" },
      { key: "bytes", title: "a device's bytes/s" },
      { key: "calls", title: "calls" },
      { key: "failed", title: "failed" },
      { key: "slowestMs", title: "slowest, virtual ms" },
      { key: "falseFailures", title: "running nodes reported as failed" },
    ],
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchFleet], { takesMinutes: 2, defaults: { members: [30, 100] } });
}
