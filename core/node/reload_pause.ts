/**
 * Pauses the work that depends on a user's plugin around its restart. `node.get` cannot wait, and
 * the plugin's own handlers are gone meanwhile. Each registration keeps its work at its own gate.
 */
import {
  BackgroundCall,
  type BusyGate,
  type Host,
  type PausePhase,
  type ReloadPause,
  type Reloads,
  reloadsWanted,
  restartMark,
  runIn,
  type RunningPlugin,
} from "../mod.ts";

/** The time between two checks for running handlers, in ms. */
const pollMs = 10;
/** How long running handlers delay a restart once a request waits for it, in ms. */
const maxRequestDelayMs = 1000;
/** How long a restart holds work that may not need the plugin, in ms. */
const maxUntriedMs = 4000;
/** How long a restart holds any work, in ms. */
const maxRestartMs = 10_000;

/** The state of one node that its gates share. */
export class NodeReloads implements Reloads {
  hasUserPlugins = false;
  pause: Pause | undefined;
  readonly busy: Set<BusyGate> = new Set();
  readonly #host: Host;
  #isDraining = false;

  constructor(host: Host) {
    this.#host = host;
    host.on(reloadsWanted, (give) => give(this));
  }

  /**
   * Runs a reload. Its `pauseFor` resolves when the plugins may stop, and work waits until that
   * result is disposed of.
   */
  run<T>(reload: (pauseFor: PauseFor) => Promise<T>): Promise<T> {
    const call = new RestartCall(() => this.pause?.releaseUntried());
    const pauseFor: PauseFor = async (plugins, limitMs, signal) => {
      const pause = this.pause = new Pause(this.#host, plugins);
      if (this.#isDraining) pause.expire();
      await pause.finishHandlers(this.busy, limitMs, signal);
      call.finished = false;
      return {
        [Symbol.dispose]: () => {
          call.finished = true;
          this.pause = undefined;
          pause[Symbol.dispose]();
        },
      };
    };
    return runIn(call, () => reload(pauseFor));
  }

  /** Keeps no more work waiting, because the node drains or stops. */
  drain(): void {
    this.#isDraining = true;
    this.pause?.expire();
  }
}

/**
 * @param limitMs how long the handlers of each phase have to finish.
 * @param signal ends the wait for them.
 */
export type PauseFor = (
  plugins: readonly RunningPlugin[],
  limitMs: number,
  signal: AbortSignal,
) => Promise<Disposable>;

/** The parent of the calls that a restarting plugin makes. They must not wait for that restart. */
class RestartCall extends BackgroundCall {
  override finished = true;
  readonly sessions: readonly string[] = [restartMark];
  readonly #onCall: () => void;

  constructor(onCall: () => void) {
    super(undefined);
    this.#onCall = onCall;
  }

  override adopt(): void {
    this.#onCall();
  }
}

class Pause implements ReloadPause, Disposable {
  phase: PausePhase = "background";
  holds: ReloadPause["holds"] = "untried";
  readonly plugins: ReadonlySet<string>;
  readonly capabilities: ReadonlySet<string>;
  readonly listeners: Set<() => void> = new Set();
  readonly #ended = Promise.withResolvers<void>();
  readonly ended: Promise<void> = this.#ended.promise;
  readonly #host: Host;
  readonly #timers = new DisposableStack();
  #requestsWaitUntilMs = Infinity;

  constructor(host: Host, plugins: readonly RunningPlugin[]) {
    this.#host = host;
    this.plugins = new Set(plugins.map(({ id }) => id));
    this.capabilities = new Set(plugins.map(({ provides }) => provides));
  }

  /** Goes through the phases before the restart. */
  async finishHandlers(
    busy: ReadonlySet<BusyGate>,
    limitMs: number,
    signal: AbortSignal,
  ): Promise<void> {
    const host = this.#host;
    for (const phase of ["background", "requests"] as const) {
      this.phase = phase;
      const untilMs = host.now() + limitMs;
      const hasTime = (): boolean => host.now() < Math.min(untilMs, this.#requestsWaitUntilMs);
      const isDelayed = (): boolean => busy.values().some((it) => it.delays(this));
      while (isDelayed() && hasTime() && !signal.aborted) await host.sleep(pollMs);
    }
    this.phase = "restarting";
    this.#timers.use(host.after(maxUntriedMs, () => this.releaseUntried()));
    this.#timers.use(host.after(maxRestartMs, () => this.expire()));
  }

  noteWaitingRequest(): void {
    const untilMs = this.#host.now() + maxRequestDelayMs;
    this.#requestsWaitUntilMs = Math.min(this.#requestsWaitUntilMs, untilMs);
  }

  releaseUntried(): void {
    if (this.holds !== "untried") return;
    this.holds = "dependent";
    for (const listener of this.listeners) listener();
  }

  /** Ends all waits. */
  expire(): void {
    this.holds = "nothing";
    for (const listener of this.listeners) listener();
  }

  [Symbol.dispose](): void {
    this.#timers.dispose();
    this.expire();
    this.#ended.resolve();
  }
}
