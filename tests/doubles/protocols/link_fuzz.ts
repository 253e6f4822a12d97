/**
 * A seeded fuzzer that feeds mutated byte streams to the link machine.
 *
 * Each stream starts as the recorded output of a real machine, during or after the handshake, and
 * is then cut, bit-flipped, duplicated, spliced and split into chunks. A simulated user responds,
 * streams, resets and closes at random. The machine must never throw, must respect every limit, and
 * must report its closing exactly once. A failure names the seed and stream number that reproduce
 * it.
 *
 * Not exported by the package. `deno task fuzz` runs millions of streams, and a test runs
 * thousands.
 */
import { joinBytes } from "../../../protocols/bytes.ts";
import { headerBytes } from "../../../protocols/frame/format.ts";
import { noFields } from "../../../protocols/frame/prefix.ts";
import { runLength } from "./frame.ts";
import { messageTypes } from "../../../protocols/frame/types.ts";
import { textOf } from "../../../protocols/text.ts";
import { LinkMachine } from "../../../protocols/link/machine.ts";
import { bytes, capabilities, node, options, Pair } from "./link.ts";
import type {
  LinkCloseReason,
  LinkHandler,
  LinkLimits,
  LinkOptions,
} from "../../../protocols/link/types.ts";

/** The results of a fuzzing run. */
export interface FuzzReport {
  /** Streams fed. */
  streams: number;
  /** The total size of the streams. */
  bytes: number;
  /** How links ended, by kind and code; `open` for those that survived their stream. */
  readonly ends: Record<string, number>;
  /** The peak buffered input of any link, in bytes. */
  mostInputBytes: number;
  mostOutputBytes: number;
}

/** Small limits, so that the streams reach them. */
const limits: Partial<LinkLimits> = {
  maxFrameBytes: 2048,
  maxHandshakeFrameBytes: 1024,
  maxExchanges: 8,
  maxStreams: 5,
  sliceBytes: 1024,
  compressionThresholdBytes: 300,
  streamWindowBytes: 512,
  outputHighWaterBytes: 1024,
  maxOutputBytes: 3 * 1024,
};

/** The effective output limit: the machine raises it to two frames plus the high-water mark. */
const maxOutputBytes = 2 * limits.maxFrameBytes! + limits.outputHighWaterBytes!;

/** Options with which both ends compress, using a fake compressor. */
const compressing: Partial<LinkOptions> = {
  limits,
  capabilities: { ...capabilities, compressions: ["zstd", "none"] },
  compression: () => runLength,
};

/** Feeds `count` streams; `from` skips ahead to the number that a failure named. */
export function fuzzLink(seed: number, count: number, from: number = 0): FuzzReport {
  const report: FuzzReport = {
    streams: 0,
    bytes: 0,
    ends: {},
    mostInputBytes: 0,
    mostOutputBytes: 0,
  };
  const corpus = recordCorpus();
  for (let number = from; number < from + count; number++) {
    try {
      feedOne(new Random(seed, number), corpus, report);
    } catch (error) {
      throw new Error(`seed ${seed}, stream ${number}: ${textOf(error)}`, {
        cause: error,
      });
    }
  }
  return report;
}

interface Corpus {
  /** Recorded output of the handshake. */
  readonly handshakes: readonly Uint8Array[];
  /** Recorded output of a dialler on an established link. */
  readonly traffic: readonly Uint8Array[];
}

/** Records real traffic: a handshake, and every kind of frame that can follow it. */
function recordCorpus(): Corpus {
  const handshakes: Uint8Array[] = [];
  const opening = new Pair({ gossip: "10.0.0.1:7946" });
  const dialled = opening.dialer.takeOutput()!;
  opening.acceptor.handleBytes(dialled, 0);
  const accepted = opening.acceptor.takeOutput()!;
  opening.dialer.handleBytes(accepted, 0);
  handshakes.push(joinBytes([dialled, opening.dialer.takeOutput()!]), dialled.slice());

  const call = messageTypes["service.call"];
  const traffic: Uint8Array[] = [];
  const record = (say: (pair: Pair) => void) => {
    const pair = Pair.up(compressing, compressing);
    say(pair);
    const said: Uint8Array[] = [];
    for (let output; (output = pair.dialer.takeOutput()) !== undefined;) said.push(output);
    traffic.push(joinBytes(said));
  };
  record(({ dialer }) => {
    dialer.streams.send(
      call,
      { route: "a/b", deadlineMs: 9, metadata: bytes("meta") },
      bytes("body"),
    );
    dialer.streams.send(messageTypes.custom, { priority: "critical", route: "note" }, bytes("x"));
    dialer.streams.open(
      call,
      { source: { id: "a", generation: 1 }, hopLimit: 3 },
      bytes("q"),
      false,
      0,
    );
  });
  // In fragments, compressed or not; and compressed in one frame.
  record(({ dialer }) => {
    dialer.streams.send(call, noFields, Uint8Array.from({ length: 1500 }, (_, i) => i));
    dialer.streams.send(call, { priority: "high", route: "r" }, new Uint8Array(2000).fill(7));
    dialer.streams.send(call, { sequence: 7, durable: true }, new Uint8Array(900).fill(8));
  });
  record(({ dialer }) => {
    const stream = dialer.streams.open(
      call,
      { priority: "low", retryBudget: 1 },
      bytes("up"),
      true,
      0,
    );
    for (let i = 0; i < 4; i++) dialer.streams.item(stream, new Uint8Array(50 * i));
    dialer.streams.end(stream);
  });
  record((pair) => {
    const streams = [1, 2, 3].map(() =>
      pair.acceptor.streams.open(call, noFields, bytes("q"), true, 0)
    );
    pair.acceptor.streams.item(streams[0]!, new Uint8Array(400));
    pair.carry(pair.acceptor, pair.dialer);
    pair.dialer.streams.grant(streams[0]!, 400);
    pair.dialer.streams.item(streams[0]!, bytes("item"));
    pair.dialer.streams.respond(streams[0]!, { loadHint: 9 }, bytes("answer"));
    pair.dialer.streams.fail(streams[1]!, noFields, bytes("failure"));
    pair.dialer.streams.reset(streams[2]!, "internal", "reason");
  });
  record((pair) => {
    pair.dialer.handleTimer(pair.dialer.nextTimerMs!);
    pair.acceptor.handleTimer(pair.acceptor.nextTimerMs!);
    pair.carry(pair.acceptor, pair.dialer);
    pair.dialer.goodbye("leaving", "done", 0);
  });
  // More requests than the other side allows, whose resets fill its output.
  const { dialer } = Pair.up();
  for (let i = 0; i < 250; i++) dialer.streams.open(call, noFields, bytes("q"), false, 0);
  traffic.push(dialer.takeOutput()!.slice());
  return { handshakes, traffic };
}

function feedOne(random: Random, corpus: Corpus, report: FuzzReport): void {
  const up = random.to(3) > 0;
  const machine = new FuzzTarget(random, up ? "up" : "handshake", report);
  let stream = pick(random, up ? corpus.traffic : corpus.handshakes);
  // Sometimes append more traffic, so that mutations also reach later states.
  if (up && random.to(2) === 0) stream = joinBytes([stream, pick(random, corpus.traffic)]);
  if (!up && random.to(4) === 0) stream = joinBytes([stream, pick(random, corpus.traffic)]);
  stream = mutate(random, stream, corpus);
  report.streams++;
  report.bytes += stream.length;
  machine.feed(stream);
}

/** The machine under test, with a user that acts at random. */
class FuzzTarget implements LinkHandler {
  readonly #random: Random;
  readonly #report: FuzzReport;
  readonly #machine: LinkMachine;
  // For one link in four, the connection accepts no output.
  readonly #stuck: boolean;
  #ended: LinkCloseReason | undefined;
  #nowMs = 0;

  constructor(random: Random, state: "up" | "handshake", report: FuzzReport) {
    this.#random = random;
    this.#report = report;
    this.#stuck = random.to(4) === 0;
    const role = state === "up" || random.to(2) === 0 ? "acceptor" : "dialer";
    this.#machine = new LinkMachine(
      options(role, { ...compressing, self: node("b") }),
      this,
      0,
    );
    if (state === "handshake") return;
    const other = new LinkMachine(options("dialer", compressing), noopHandler, 0);
    this.#machine.handleBytes(other.takeOutput()!, 0);
    other.handleBytes(this.#machine.takeOutput()!, 0);
    this.#machine.handleBytes(other.takeOutput()!, 0);
    // The random user may have closed the link already.
    if (this.#machine.state !== "up") return;
    // Open outgoing streams, for the corpus to respond to.
    for (let i = 0; i < 3; i++) {
      const stream = this.#machine.streams.open(
        messageTypes["service.call"],
        noFields,
        bytes("q"),
        true,
        0,
      );
      this.#machine.streams.item(stream, new Uint8Array(200));
    }
  }

  feed(stream: Uint8Array): void {
    let at = 0;
    while (at < stream.length) {
      const end = Math.min(stream.length, at + 1 + this.#random.to(600));
      this.#nowMs += this.#random.to(40);
      this.#machine.handleBytes(stream.subarray(at, end), this.#nowMs);
      at = end;
      this.#act();
      this.#check();
    }
    if (this.#random.to(4) === 0) this.#machine.handleTransportClosed("gone", this.#nowMs);
    for (let i = 0; i < 8; i++) {
      const due = this.#machine.nextTimerMs;
      if (due === undefined) break;
      this.#machine.handleTimer(this.#nowMs = Math.max(this.#nowMs, due));
      this.#check();
    }
    const ended = this.#ended;
    const name = ended === undefined ? "open" : `${ended.kind}/${ended.code.slice(0, 16)}`;
    this.#report.ends[name] = (this.#report.ends[name] ?? 0) + 1;
    if ((ended !== undefined) !== (this.#machine.state === "closed")) {
      throw new Error(`state ${this.#machine.state}, told end: ${ended?.kind}`);
    }
  }

  #check(): void {
    const { inputBytes, outputBytes, streams: { size: exchanges } } = this.#machine;
    this.#report.mostInputBytes = Math.max(this.#report.mostInputBytes, inputBytes);
    this.#report.mostOutputBytes = Math.max(this.#report.mostOutputBytes, outputBytes);
    // At most one partial frame, and one fragmented message per lane.
    if (inputBytes > 5 * limits.maxFrameBytes! + headerBytes) {
      throw new Error(`holds ${inputBytes}`);
    }
    // The limit, plus what one chunk and one response can add before the machine checks it.
    if (outputBytes > maxOutputBytes + 8192) throw new Error(`queued ${outputBytes}`);
    if (exchanges > 2 * limits.maxExchanges!) throw new Error(`${exchanges} exchanges`);
  }

  /** Performs a random user action, between events or from inside an event handler. */
  #act(stream = this.#random.to(12)): void {
    const machine = this.#machine;
    const body = new Uint8Array(this.#random.to(100));
    switch (this.#random.to(16)) {
      case 0:
        return machine.streams.respond(stream, noFields, body);
      case 1:
        return machine.streams.fail(stream, noFields, body);
      case 2:
        return machine.streams.grant(stream, this.#random.to(600));
      case 3:
        return machine.streams.end(stream);
      case 4:
        if (this.#random.to(2) === 0) return machine.streams.accept(stream);
        return machine.streams.reset(stream, "cancelled", "enough");
      case 5:
        return this.#try(() => machine.streams.item(stream, body));
      case 6:
        return this.#try(() => machine.streams.send(0x0301, { route: "r" }, body));
      case 7:
        return this.#try(() => machine.streams.open(0x0301, noFields, body, true, this.#nowMs));
      case 8:
        if (this.#random.to(8) === 0) machine.goodbye("leaving", "enough", this.#nowMs);
        return;
      case 9:
        if (this.#random.to(30) === 0) machine.close("idle", "enough");
        return;
      default: {
        if (this.#stuck) return;
        const output = machine.takeOutput();
        if (output !== undefined) machine.giveBack(output);
      }
    }
  }

  /** Runs a command, and ignores its documented `LinkError`. */
  #try(command: () => void): void {
    try {
      command();
    } catch (error) {
      if ((error as Error).name !== "LinkError") throw error;
    }
  }

  #onEvent(stream?: number): void {
    if (this.#ended !== undefined) throw new Error("an event after the end");
    if (this.#random.to(3) === 0) this.#act(stream);
  }

  up(): void {
    this.#onEvent();
  }
  message(): void {
    this.#onEvent();
  }
  request(stream: number): undefined {
    this.#onEvent(stream);
  }
  response(): void {
    this.#onEvent();
  }
  failure(): void {
    this.#onEvent();
  }
  item(stream: number): void {
    this.#onEvent(stream);
  }
  end(stream: number): void {
    this.#onEvent(stream);
  }
  reset(): void {
    this.#onEvent();
  }
  writable(stream: number): void {
    this.#onEvent(stream);
  }
  accepted(stream: number): void {
    this.#onEvent(stream);
  }
  health(): void {
    this.#onEvent();
  }
  ack(): void {}
  checked(): void {
    this.#onEvent();
  }
  goodbye(): void {
    this.#onEvent();
  }
  lost(): void {
    if (this.#ended !== undefined) throw new Error("an exchange lost after the end");
  }
  closed(reason: LinkCloseReason): void {
    if (this.#ended !== undefined) throw new Error("the end was told twice");
    this.#ended = reason;
  }
}

const ignore = () => undefined;
const noopHandler: LinkHandler = {
  up: ignore,
  message: ignore,
  request: ignore,
  response: ignore,
  failure: ignore,
  item: ignore,
  end: ignore,
  reset: ignore,
  writable: ignore,
  accepted: ignore,
  health: ignore,
  ack: ignore,
  checked: ignore,
  goodbye: ignore,
  lost: ignore,
  closed: ignore,
};

function mutate(random: Random, stream: Uint8Array, corpus: Corpus): Uint8Array {
  let mutated = stream.slice();
  // One stream in sixteen is not mutated, so that valid streams are covered too.
  for (let left = random.to(16) === 0 ? 0 : 1 + random.to(4); left > 0; left--) {
    const at = random.to(mutated.length || 1);
    const length = random.to(40);
    switch (random.to(8)) {
      case 0:
      case 1:
        if (mutated.length > 0) mutated[at] = mutated[at]! ^ 1 << random.to(8);
        break;
      case 2:
        if (mutated.length > 0) mutated[at] = random.to(256);
        break;
      case 3:
        mutated = joinBytes([mutated.subarray(0, at), mutated.subarray(at + length)]);
        break;
      case 4:
        mutated = joinBytes([mutated.subarray(0, at + length), mutated.subarray(at)]);
        break;
      case 5: {
        const noise = Uint8Array.from({ length }, () => random.to(256));
        mutated = joinBytes([mutated.subarray(0, at), noise, mutated.subarray(at)]);
        break;
      }
      case 6: {
        const other = pick(random, random.to(4) === 0 ? corpus.handshakes : corpus.traffic);
        mutated = joinBytes([mutated.subarray(0, at), other.subarray(random.to(other.length))]);
        break;
      }
      default:
        // Boundary values for fields such as lengths, kinds and stream ids.
        if (mutated.length > 0) mutated[at] = random.to(2) === 0 ? random.to(8) : 0xff;
    }
  }
  return mutated;
}

/**
 * Reproducible random numbers from the SplitMix32 mixing function, with one sequence per stream.
 */
export class Random {
  #state: number;

  constructor(seed: number, stream: number) {
    this.#state = Math.imul(seed, 0x9e3779b1) ^ Math.imul(stream + 1, 0x85ebca6b);
  }

  /** An integer from 0 to `below` - 1. */
  to(below: number): number {
    this.#state = this.#state + 0x9e3779b9 | 0;
    let mixed = this.#state ^ this.#state >>> 16;
    mixed = Math.imul(mixed, 0x21f0aaad);
    mixed ^= mixed >>> 15;
    mixed = Math.imul(mixed, 0x735a2d97);
    return ((mixed ^ mixed >>> 15) >>> 0) % below;
  }
}

/** Returns a random element of a list. */
export function pick<T>(random: Random, list: readonly T[]): T {
  return list[random.to(list.length)]!;
}
