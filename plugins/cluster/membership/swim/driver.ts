/**
 * Connects the gossip state machines to a timer, a port and streams, and measures event loop lag.
 *
 * The machines report when they next need to be called. The timer is moved when that time gets
 * earlier. When it gets later, which any packet may cause, the timer fires early and is rearmed.
 * Exceptions from a machine are logged here, so they never reach a socket.
 *
 * The lag meter is a separate timer that measures how late it fires. The result feeds the machine's
 * local health, because a slow process must not be quick to declare others dead. The meter runs
 * only for a while after the main timer was late, so it does not wake an idle process.
 *
 * A process that is short of CPU always has a timer due, and the runtime then rarely polls its
 * sockets. It would be deaf for seconds while its timers look almost punctual. So a late timer also
 * yields to the event loop for a poll.
 */
import { SerfError } from "@mycnet/protocols/serf";
import type { SwimStream } from "@mycnet/protocols/swim";
import {
  type Connection,
  type ErrorCode,
  errorFields,
  holderOf,
  type Host,
  LazyTimer,
  MycnetError,
  type Port,
  textOf,
  type Timer,
} from "../../../../core/mod.ts";
import { yieldToEventLoop } from "../../../shared/network/input_budget.ts";
import { PendingHandshakes, resourcesExhausted } from "../../../shared/network/listening.ts";
import { LoopStalls } from "../../../shared/node/loop_stalls.ts";
import type { GossipPort } from "./failover_port.ts";
import type { Layer } from "./layer.ts";

export interface DriverDependencies {
  readonly host: Host;
  readonly port: GossipPort;
  /** How often the lag is measured, in ms. */
  readonly lagEveryMs: number;
}

/** A timer that is late by this share of `lagEveryMs` starts the lag meter. */
const lagOnsetShare = 0.2;
/** The lag meter stops after this many punctual measurements. */
const lagMeterRounds = 40;

/** Maps Serf's error codes to mycnet's. */
const codes: Readonly<Record<string, ErrorCode>> = {
  leaving: "closed",
  too_large: "too_large",
  bad_filter: "invalid_argument",
  bad_name: "invalid_argument",
  too_many_queries: "overloaded",
};

/** Drives one layer. It is created before the layer, which sends through it. */
export class GossipDriver implements Disposable {
  /** Packets that could not be sent. */
  dropped = 0;
  readonly stalls: LoopStalls = new LoopStalls();
  readonly #host: Host;
  readonly #port: GossipPort;
  readonly #lagEveryMs: number;
  readonly #streamDriver: StreamDriver;
  readonly #undo = new DisposableStack();
  #layer: Layer | undefined;
  readonly #timer: LazyTimer;
  #lagTimer: Timer | undefined;
  #lagRoundsLeft = lagMeterRounds;
  #isPolling = false;
  #ended = false;

  constructor({ host, port, lagEveryMs }: DriverDependencies) {
    this.#host = host;
    this.#port = port;
    this.#lagEveryMs = lagEveryMs;
    this.#timer = this.#undo.use(new LazyTimer(host, this.#fire));
    this.#streamDriver = this.#undo.use(
      new StreamDriver({ host, port, enter: (run) => this.enter(run) }),
    );
  }

  /** Starts passing incoming traffic to the layer. */
  start(layer: Layer): void {
    const { swim } = layer;
    this.#layer = layer;
    this.#undo.use(
      this.#port.receive((bytes, from) =>
        void this.enter((nowMs) => swim.handlePacket(bytes, from, nowMs))
      ),
    );
    this.#undo.use(this.#port.accept((connection) => {
      this.enter((nowMs) => {
        const stream = swim.accept(connection.remoteAddress, nowMs);
        if (stream === undefined) connection.destroy();
        else this.#streamDriver.accepted(stream, connection);
      });
    }));
    this.#meterLag();
    this.rearm();
  }

  /** For the layer's handler: sends a packet. */
  packet(to: string, bytes: Uint8Array): void {
    try {
      if (!this.#port.send(to, bytes)) this.dropped++;
    } catch {
      this.dropped++; // The packet is too large for the socket, or the address is invalid.
    }
  }

  /** For the layer's handler: opens a stream. */
  readonly open: StreamDriver["open"] = (stream) => this.#streamDriver.open(stream);

  /**
   * Runs a call into the machines and rearms the timer. If the call throws, logs the error and
   * returns false.
   */
  enter(run: (nowMs: number) => void): boolean {
    if (this.#ended) return true;
    const now = this.#host.now();
    try {
      this.#layer?.tick(now);
      run(now);
      return true;
    } catch (error) {
      this.#host.log.error("Gossip state machine failed.", errorFields(error));
      return false;
    } finally {
      this.rearm();
    }
  }

  /** Like `enter`, but returns the command's result and throws its errors to the caller. */
  command<T>(run: (layer: Layer, nowMs: number) => T): T {
    if (this.#layer === undefined || this.#ended) {
      throw new MycnetError("closed", "membership has stopped");
    }
    const now = this.#host.now();
    try {
      this.#layer.tick(now);
      return run(this.#layer, now);
    } catch (error) {
      const code = error instanceof SerfError ? codes[error.code] : undefined;
      throw code === undefined ? error : new MycnetError(code, textOf(error), { cause: error });
    } finally {
      this.rearm();
    }
  }

  /** Arms the timer for the machines' next deadline. */
  rearm(): void {
    if (!this.#ended) this.#timer.by(this.#layer?.protocol.nextTimerMs);
  }

  readonly #fire = (): void => {
    const next = this.#layer?.protocol.nextTimerMs;
    if (next === undefined) return;
    const now = this.#host.now();
    if (now < next) return this.rearm();
    if (this.#lagRoundsLeft === 0 && this.#noteLag(now - next)) {
      this.#meterLag();
    }
    this.enter((nowMs) => this.#layer!.protocol.handleTimer(nowMs));
  };

  /** Reports how late a timer was. True if that keeps the lag meter running. */
  #noteLag(lateMs: number): boolean {
    this.stalls.note(lateMs, this.#host.now());
    if (lateMs < lagOnsetShare * this.#lagEveryMs) return false;
    this.#lagRoundsLeft = lagMeterRounds;
    this.enter((nowMs) => this.#layer!.swim.noteLag(lateMs, nowMs));
    if (!this.#isPolling) void this.#pollSockets();
    return true;
  }

  async #pollSockets(): Promise<void> {
    this.#isPolling = true;
    await yieldToEventLoop(this.#host);
    this.#isPolling = false;
  }

  #meterLag(): void {
    const dueMs = this.#host.now() + this.#lagEveryMs;
    this.#lagTimer = this.#host.after(this.#lagEveryMs, () => {
      this.#lagRoundsLeft--;
      this.#noteLag(this.#host.now() - dueMs);
      if (!this.#ended && this.#lagRoundsLeft > 0) this.#meterLag();
    });
  }

  /** Stops accepting traffic and closes all streams. */
  [Symbol.dispose](): void {
    this.#ended = true;
    this.#lagTimer?.[Symbol.dispose]();
    this.#undo.dispose();
  }
}

// Runs gossip streams over connections.
//
// The machine decides the content; this code moves the bytes. After each call, a stream's output is
// written, one write at a time. The connection is closed once the stream is done and flushed, and
// destroyed at the stream's deadline. Above `maxAccepted` inbound streams, those with the least
// progress are ended early.

/**
 * Maximum inbound streams, apart from brief bursts. By default the machine allows twice as many.
 */
const maxAccepted = 64;

export interface StreamDependencies {
  readonly host: Host;
  readonly port: Pick<Port, "dial">;
  /**
   * Runs a call into the machine. Returns false if the call threw, which is a bug and was logged.
   */
  readonly enter: (run: (nowMs: number) => void) => boolean;
}

/** Drives the streams of one machine. */
export class StreamDriver implements Disposable {
  readonly #dependencies: StreamDependencies;
  readonly #running = new Set<RunningStream>();
  readonly #pendingHandshakes: PendingHandshakes;
  readonly #shortage: Disposable;
  #ended = false;

  constructor(dependencies: StreamDependencies) {
    this.#dependencies = dependencies;
    const newcomers = this.#pendingHandshakes = new PendingHandshakes(
      dependencies.host,
      () => maxAccepted,
    );
    this.#shortage = dependencies.host.on(
      resourcesExhausted,
      () => newcomers.evictTo(newcomers.size >> 1),
    );
  }

  /** Dials and drives an outbound stream. */
  open(stream: SwimStream): void {
    if (this.#ended) return;
    void this.#start(stream, () => {}).dial();
  }

  /** Drives an accepted stream. */
  accepted(stream: SwimStream, connection: Connection): void {
    if (this.#ended) return connection.destroy();
    const newcomer = {
      from: holderOf(connection),
      progress: () => running.receivedBytes,
      leave: () => running.fail("too many concurrent streams; dropped the slowest"),
    };
    const running = this.#start(stream, () => this.#pendingHandshakes.delete(newcomer));
    this.#pendingHandshakes.enter(newcomer);
    running.attach(connection, false);
  }

  /** Ends all streams. */
  [Symbol.dispose](): void {
    this.#ended = true;
    this.#shortage[Symbol.dispose]();
    for (const running of [...this.#running]) running.end();
    this.#pendingHandshakes[Symbol.dispose]();
  }

  #start(stream: SwimStream, gone: () => void): RunningStream {
    const running = new RunningStream(this.#dependencies, stream, () => {
      this.#running.delete(running);
      gone();
    });
    this.#running.add(running);
    return running;
  }
}

class RunningStream {
  receivedBytes = 0;
  readonly #dependencies: StreamDependencies;
  readonly #stream: SwimStream;
  readonly #gone: () => void;
  readonly #dialling = new AbortController();
  readonly #timer: Timer;
  #connection: Connection | undefined;
  #writing = false;
  #over = false;

  constructor(dependencies: StreamDependencies, stream: SwimStream, gone: () => void) {
    this.#dependencies = dependencies;
    this.#stream = stream;
    this.#gone = gone;
    const { host } = dependencies;
    const leftMs = Math.max(0, stream.deadlineMs - host.now());
    this.#timer = host.after(leftMs, () => this.fail("timed out"));
  }

  async dial(): Promise<void> {
    const { host, port } = this.#dependencies;
    const { to, deadlineMs } = this.#stream;
    try {
      const connection = await port.dial(to, {
        signal: this.#dialling.signal,
        timeoutMs: Math.max(1, deadlineMs - host.now()),
      });
      if (this.#over) connection.destroy();
      else this.attach(connection, true);
    } catch (error) {
      this.fail(textOf(error));
    }
  }

  attach(connection: Connection, dialled: boolean): void {
    this.#connection = connection;
    connection.open({
      data: (bytes) => {
        if (this.#over) return;
        this.receivedBytes += bytes.length;
        this.#enter((nowMs) => this.#stream.handleBytes(bytes, nowMs));
        this.#pump();
      },
      closed: (error) => this.#closed(error?.message),
    });
    if (dialled) this.#enter((nowMs) => this.#stream.handleConnected(nowMs));
    this.#pump();
  }

  /** Ends the stream at once, without telling the machine, which is stopping too. */
  end(): void {
    this.#finish();
    this.#connection?.destroy();
  }

  #pump(): void {
    const connection = this.#connection;
    if (this.#over || this.#writing || connection === undefined) return;
    const bytes = this.#stream.takeOutput();
    if (bytes !== undefined && bytes.length > 0) {
      this.#writing = true;
      connection.write(bytes, () => {
        this.#writing = false;
        this.#pump();
      });
    } else if (this.#stream.done) {
      this.#finish();
      connection.close();
    }
  }

  #closed(error: string | undefined): void {
    if (this.#over) return;
    this.#finish();
    this.#enter((nowMs) => this.#stream.handleClosed(error, nowMs));
  }

  /** Ends the stream, and reports the reason to the machine. */
  fail(reason: string): void {
    if (this.#over) return;
    this.#closed(reason);
    this.#connection?.destroy();
  }

  #finish(): void {
    this.#over = true;
    this.#timer[Symbol.dispose]();
    this.#dialling.abort();
    this.#gone();
  }

  /** Ends the stream if the machine throws. */
  #enter(run: (nowMs: number) => void): void {
    if (!this.#dependencies.enter(run)) this.end();
  }
}
