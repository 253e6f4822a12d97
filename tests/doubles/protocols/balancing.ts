/**
 * A queueing simulation in virtual time for comparing balancing strategies. Each server handles one
 * request at a time, and calls arrive at random.
 */
import { type Choosable, PeakEwma } from "../../../protocols/balancing/mod.ts";

/** A simulated server. */
export class TestServer implements Choosable {
  readonly id: string;
  inFlight = 0;
  latencyMs = 0;
  load = 0;
  distance = 1;
  bandwidth = 0;
  weight = 1;
  /** The mean service time. */
  serviceMs = 1;
  /** If true, requests fail immediately. */
  failing = false;
  /** The number of requests received. */
  asked = 0;
  readonly latency: PeakEwma;
  /** When the server's queue will be empty. */
  freeAtMs = 0;

  constructor(id: string, given: Partial<TestServer> = {}, tauMs?: number) {
    this.id = id;
    this.latency = new PeakEwma(tauMs);
    Object.assign(this, given);
  }
}

/** Creates servers, sorted by id. */
export function testServers(count: number): TestServer[] {
  return Array.from({ length: count }, (_, at) => new TestServer(`s${`${at}`.padStart(4, "0")}`));
}

/** The parameters of a simulation. */
export interface Run {
  readonly calls: number;
  /** The mean interval between calls. */
  readonly everyMs: number;
  readonly select: (servers: readonly TestServer[]) => number;
  readonly random: () => number;
  /** Samples a service time, given its mean. Default: exponential. */
  readonly takes?: (serviceMs: number) => number;
}

/** Runs the simulation. Returns the latencies of the successful calls, in ascending order. */
export function run(servers: readonly TestServer[], given: Run): Float64Array {
  const { calls, everyMs, select, random } = given;
  const takes = given.takes ?? ((ms) => -ms * Math.log(1 - random()));
  const patienceMs = 5000;
  /** Responses in flight, the earliest last. */
  const due: { atMs: number; sentMs: number; server: TestServer }[] = [];
  const times: number[] = [];
  const answer = () => {
    const { atMs, sentMs, server } = due.pop()!;
    server.inFlight--;
    const ms = atMs - sentMs;
    if (server.failing) server.latencyMs = server.latency.failed(ms, patienceMs, atMs);
    else {
      server.latencyMs = server.latency.answered(ms, atMs);
      times.push(ms);
    }
  };
  let nowMs = 0;
  let refreshedMs = 0;
  for (let call = 0; call < calls; call++) {
    nowMs += -everyMs * Math.log(1 - random());
    while (due.length > 0 && due.at(-1)!.atMs <= nowMs) answer();
    if (nowMs - refreshedMs > 100) {
      refreshedMs = nowMs;
      for (const server of servers) server.latencyMs = server.latency.at(nowMs);
    }
    const server = servers[select(servers)];
    server.asked++;
    server.inFlight++;
    const doneMs = server.failing
      ? nowMs
      : server.freeAtMs = Math.max(nowMs, server.freeAtMs) + takes(server.serviceMs);
    const atMs = doneMs + 0.2;
    due.splice(due.findLastIndex((it) => it.atMs > atMs) + 1, 0, { atMs, sentMs: nowMs, server });
  }
  while (due.length > 0) answer();
  return Float64Array.from(times).sort();
}
