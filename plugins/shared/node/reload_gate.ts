/**
 * Keeps a registration's new work waiting while a reload restarts a user's plugin that it needs.
 *
 * - A registration *depends* on the plugin that owns it, and on each plugin that one of its handlers
 *   has got. Its gate closes before that plugin stops, and its running handlers finish first.
 * - It is *untried* until one of its handlers has finished, so it may turn out to depend. Its running
 *   handlers finish first too, but its gate closes only for the restart, and gives way early.
 * - Any other gate stays open. A reload only lets its running background handlers finish.
 */
import {
  asPromise,
  type BusyGate,
  CallError,
  currentCall,
  type Host,
  onAbort,
  recordUses,
  type ReloadPause,
  type Reloads,
  reloadsWanted,
  restartMark,
} from "../../../core/mod.ts";

/** The most time that dependent work keeps for its handler, in ms. */
const reservedMs = 1000;
/** The share of its time for which untried work waits. */
const untriedShare = 0.2;
/** An untried gate opens when this much work waits, long before a quota refuses any. */
const maxUntriedWaiting = 64;

/** What limits a wait. */
export interface WaitLimits {
  /** The time until the work's deadline, in ms. */
  readonly leftMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** What the gates of one feature share. */
export class ReloadGates {
  readonly host: Pick<Host, "after">;
  /** The phase of a pause in which its dependent gates close. */
  readonly phase: "background" | "requests";
  /** A kernel without a node never pauses. */
  reloads: Reloads = { hasUserPlugins: false, pause: undefined, busy: new Set() };
  readonly #named = new Map<string, ReloadGate>();

  constructor(host: Pick<Host, "after" | "emit">, phase: ReloadGates["phase"]) {
    this.host = host;
    this.phase = phase;
    host.emit(reloadsWanted, (reloads) => this.reloads = reloads);
  }

  /** Notes that the running code submits work. If it is a `setup`, it may wait for the result. */
  noteSentWork(): void {
    if (isInRestart()) this.reloads.pause?.releaseUntried();
  }

  /** Returns a new gate. @param outer a gate whose dependencies it shares. */
  create(outer?: ReloadGate): ReloadGate {
    return new ReloadGate(this, outer);
  }

  /** Returns the gate of a name's new registration. It takes over the work that waits for it. */
  add(name: string): ReloadGate {
    const gate = this.#named.getOrInsertComputed(name, () => this.create());
    gate.isVacant = false;
    return gate;
  }

  /** Returns the gate of a name, which outlives its registration until the end of a restart. */
  get(name: string): ReloadGate | undefined {
    return this.#named.get(name);
  }

  /** Notes the end of a name's registration. */
  delete(name: string): void {
    this.#named.get(name)?.vacate(() => this.#named.delete(name));
  }
}

/** The gate of one registration. */
export class ReloadGate implements BusyGate {
  /** True from {@linkcode vacate} until another registration takes the gate over. */
  isVacant = false;
  readonly #gates: ReloadGates;
  readonly #outer: ReloadGate | undefined;
  readonly #owners = new Set<string>();
  readonly #capabilities = new Set<string>();
  /** Each ends one wait. */
  readonly #waiting = new Set<() => void>();
  /** The value of `#finished` that a pause waits for. */
  readonly #awaited = new WeakMap<ReloadPause, number>();
  #running = 0;
  #finished = 0;
  #isUntried = true;
  #vacatedIn: ReloadPause | undefined;

  constructor(gates: ReloadGates, outer: ReloadGate | undefined) {
    this.#gates = gates;
    this.#outer = outer;
  }

  /** True if work that arrives now must call {@linkcode opened} first. */
  get isClosed(): boolean {
    const { pause } = this.#gates.reloads;
    if (pause === undefined) return false;
    // Later work must not overtake.
    return this.#waiting.size > 0 || this.#holds(pause) || this.isMissingPlugin;
  }

  /** True while new work would wait. After that, work that cannot be refused starts. */
  get isHolding(): boolean {
    const { pause } = this.#gates.reloads;
    return pause !== undefined && this.#holds(pause);
  }

  /** True while a plugin that it depends on restarts. */
  get isMissingPlugin(): boolean {
    const { pause } = this.#gates.reloads;
    return pause?.phase === "restarting" && this.#dependsOn(pause);
  }

  /** True while one of its handlers runs. */
  get isRunning(): boolean {
    return this.#running > 0;
  }

  /** Makes it depend on a plugin that owns its registration. */
  readonly addOwner = (plugin: string): void => void this.#owners.add(plugin);

  /**
   * Notes the end of its registration. In a restart it stays closed, for the plugin's next instance.
   * @param forget is called unless another registration takes it over.
   */
  vacate(forget: () => void): void {
    const { pause } = this.#gates.reloads;
    this.isVacant = true;
    if (pause?.phase !== "restarting") return forget();
    this.#vacatedIn = pause;
    void pause.ended.then(() => this.isVacant && forget());
  }

  /** Runs a handler, which a reload waits for. */
  run<T>(handler: () => T): T {
    if (!this.#gates.reloads.hasUserPlugins) return handler();
    let later: Promise<unknown> | undefined;
    this.enter();
    try {
      const result = this.observe(handler);
      later = asPromise(result);
      // A thenable may do its work at each call of `then`.
      return (later ?? result) as T;
    } finally {
      if (later === undefined) this.leave();
      else later.then(this.leave, this.leave);
    }
  }

  /** Runs a handler, and learns which plugins it gets. */
  observe<T>(handler: () => T): T {
    return recordUses(this.#capabilities, handler);
  }

  /** Counts a running handler until {@linkcode leave}. */
  enter(): void {
    this.#running++;
    if (this.#running === 1) this.#gates.reloads.busy.add(this);
  }

  /** Notes the end of a handler. */
  readonly leave = (): void => {
    this.#isUntried = false;
    this.#running--;
    this.#finished++;
    if (this.#running === 0) this.#gates.reloads.busy.delete(this);
  };

  delays(pause: ReloadPause): boolean {
    if (this.#dependsOn(pause)) return this.#hasReachedPhase(pause);
    const mayDepend = this.#isUntried || this.#gates.phase === "background";
    if (!mayDepend || pause.phase !== "background") return false;
    // Its gate is open, so under load it is never idle.
    return this.#finished < this.#awaited.getOrInsert(pause, this.#finished + this.#running);
  }

  /**
   * Resolves when the gate opens, in the order of the calls, or at a limit. Never rejects. Work that
   * can be refused checks {@linkcode isMissingPlugin} afterwards.
   */
  opened({ leftMs = Infinity, signal }: WaitLimits = {}): Promise<void> {
    const { host, phase, reloads: { pause } } = this.#gates;
    if (this.#waiting.size >= maxUntriedWaiting) this.giveWay();
    if (pause === undefined || signal?.aborted) return Promise.resolve();
    if (this.#waiting.size === 0 && !this.#holds(pause)) return Promise.resolve();
    const { promise, resolve } = Promise.withResolvers<void>();
    const limits = new DisposableStack();
    const release = (): void => {
      this.#waiting.delete(release);
      limits.dispose();
      resolve();
    };
    this.#waiting.add(release);
    pause.listeners.add(this.#releaseIfOpen);
    if (phase === "requests") pause.noteWaitingRequest();
    if (signal !== undefined) limits.use(onAbort(signal, release));
    if (leftMs < Infinity) {
      const dependentMs = Math.max(leftMs / 2, leftMs - reservedMs);
      const waitMs = this.#dependsOn(pause) ? dependentMs : leftMs * untriedShare;
      limits.use(host.after(waitMs, release));
    }
    return promise;
  }

  /** Stops holding work that is not known to need the plugin, because its buffer fills up. */
  giveWay(): void {
    this.#isUntried = false;
    this.#releaseIfOpen();
  }

  /** Ends the current waits. */
  release(): void {
    for (const release of this.#waiting) release();
  }

  readonly #releaseIfOpen = (): void => {
    if (!this.isHolding) this.release();
  };

  #holds(pause: ReloadPause): boolean {
    if (pause.holds === "nothing") return false;
    if (this.#dependsOn(pause)) return this.#hasReachedPhase(pause);
    return this.#isUntried && pause.phase === "restarting" && pause.holds === "untried";
  }

  #hasReachedPhase({ phase }: ReloadPause): boolean {
    return phase !== "background" || this.#gates.phase === "background";
  }

  #dependsOn(pause: ReloadPause): boolean {
    if (this.#vacatedIn === pause) return true;
    if (this.#outer !== undefined && this.#outer.#dependsOn(pause)) return true;
    return !this.#owners.isDisjointFrom(pause.plugins) ||
      !this.#capabilities.isDisjointFrom(pause.capabilities);
  }
}

/** True if the restart of a plugin waits for the running code. */
export function isInRestart(): boolean {
  return currentCall()?.sessions?.includes(restartMark) ?? false;
}

/** Returns the error for work that was not started, because its plugin is gone. */
export function pluginRestarting(work: string): CallError {
  const message = `this node did not start ${work}, because a plugin that it needs is restarting`;
  return new CallError("unavailable", message);
}
