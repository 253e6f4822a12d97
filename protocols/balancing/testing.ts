/**
 * A cluster in virtual time, to see what a way of choosing comes to: servers that do one thing at a
 * time, and a client whose calls come at random.
 */
import { type Choosable, PeakEwma } from "./mod.ts";

/** One server of the cluster. */
export class TestServer implements Choosable {
  readonly id: string;
  inFlight = 0;
  latencyMs = 0;
  load = 0;
  distance = 1;
  bandwidth = 0;
  weight = 1;
  /** What a request takes it, on average. */
  serviceMs = 1;
  /** True: it refuses at once. */
  failing = false;
  /** Requests that came here. */
  asked = 0;
  readonly latency: PeakEwma;
  /** When it has done all that it was given. */
  freeAtMs = 0;

  constructor(id: string, given: Partial<TestServer> = {}, tauMs?: number) {
    this.id = id;
    this.latency = new PeakEwma(tauMs);
    Object.assign(this, given);
  }
}

/** So many of them, with ids in order. */
export function testServers(count: number): TestServer[] {
  return Array.from({ length: count }, (_, at) => new TestServer(`s${`${at}`.padStart(4, "0")}`));
}

/** How a run is made. */
export interface Run {
  readonly calls: number;
  /** Between two calls, on average. */
  readonly everyMs: number;
  readonly select: (servers: readonly TestServer[]) => number;
  readonly random: () => number;
  /** Of a request, for a server's average. Default: exponential. */
  readonly takes?: (serviceMs: number) => number;
}

/** Makes the calls; returns how long each answered one took, in ascending order. */
export function run(servers: readonly TestServer[], given: Run): Float64Array {
  const { calls, everyMs, select, random } = given;
  const takes = given.takes ?? ((ms) => -ms * Math.log(1 - random()));
  const patienceMs = 5000;
  /** Answers on their way: the earliest last. */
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
