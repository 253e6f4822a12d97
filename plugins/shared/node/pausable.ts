/** Pauses a plugin's inbound work when the node drains, and while the program restarts. */
import {
  holders,
  type Needs,
  programRestarting,
  type RunningWork,
  type Scope,
} from "../../../core/mod.ts";
import { type QuiesceState, reportAborted } from "./running_work.ts";

/** A provider whose handlers end with `pause`. */
export interface Pausable {
  pause(limitMs?: number): Promise<void>;
  resume(): void;
  /** Its own drain timeout, in ms. Default: that of `services`. */
  readonly drainTimeoutMs: number | undefined;
  /** While it is closing, the provider refuses the work that may outlast a drain. */
  readonly quiescing: QuiesceState;
  /** Describes each piece of running work, by an object that stands for it. */
  runningWork(): ReadonlyMap<object, RunningWork>;
}

/** Has the provider's running handlers finish while they can still use their node. */
export function pauseInStops(
  { host, own, contribute }: Pick<Scope<unknown, Needs>, "host" | "own" | "contribute">,
  provider: Pausable,
): void {
  contribute(holders, {
    stage: "work",
    get drainTimeoutMs(): number | undefined {
      return provider.drainTimeoutMs;
    },
    holdings: () => [],
    // Its work is addressed to this node, and other running work may await it without saying so.
    // So it goes on until the wait closes. The restart then waits for what runs at that moment.
    quiesce(signal, wait) {
      provider.quiescing.add(signal, wait);
      let awaited = new WeakSet(provider.runningWork().keys());
      let wasClosing = wait.isClosing;
      return () => {
        const running = provider.runningWork();
        if (wait.isClosing && !wasClosing) awaited = new WeakSet(running.keys());
        wasClosing = wait.isClosing;
        return [...running].filter(([it]) => awaited.has(it)).map(([, it]) => it);
      };
    },
    async handOver({ operation, timeoutMs }) {
      await provider.pause(timeoutMs);
      // A drain alone leaves the rest running.
      if (operation === "stop") reportAborted(host, [...provider.runningWork().values()]);
    },
  });
  own(host.on(programRestarting, ({ ended, waitUntil }) => {
    waitUntil(provider.pause());
    void ended.then(() => provider.resume());
  }));
}
