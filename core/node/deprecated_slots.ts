/** Presents the deprecated slots for blockers and hooks as holders. */
import {
  type HandoverHook,
  type Holder,
  holders,
  live,
  MycnetError,
  type Scope,
  type Slot,
  slot,
} from "../mod.ts";
import { firstBlocker, inStage, restartCondition } from "./handover.ts";

/**
 * The slot for restart blockers. Each returns what the node must still do before it can stop
 * without loss, e.g. `'to back up "orders"'`, or undefined. A rolling restart waits for them.
 * @deprecated Use `holders`, with a holding for a `short` absence.
 */
export const restartBlockers: Slot<() => string | undefined> = slot("upkeep.duties");

/**
 * The slot for stop blockers. Each returns what stops working while this node is down, even after a
 * drain, or undefined. `mycnet leave` refuses while there is one, and `mycnet drain` warns.
 * @deprecated Use `holders`, with a holding that has a `blocker`.
 */
export const stopBlockers: Slot<() => string | undefined> = slot("upkeep.stop_blockers");

/**
 * Where plugins register a {@linkcode HandoverHook}.
 * @deprecated Use `holders`, with `handOver` and `release`.
 */
export const handoverHooks: Slot<HandoverHook> = slot("upkeep.handover");

/**
 * The slot for work that precedes a drain, such as moving shards to other nodes. Each function gets
 * the time that it may take in ms, whether the node is only stopping and expected back, and the time
 * that calls in flight have to finish.
 * @deprecated Use `holders`, with `handOver`.
 */
export const drainHooks: Slot<
  (timeoutMs: number, returns: boolean, workMs?: number) => Promise<void>
> = slot(
  "upkeep.drain",
);

/** What {@linkcode adaptDeprecatedSlots} needs. */
export const deprecatedSlots = {
  holders: live(holders),
  restartBlockers: live(restartBlockers),
  stopBlockers: live(stopBlockers),
  drainHooks: live(drainHooks),
  handoverHooks: live(handoverHooks),
};

const name = "a plugin's data";

/** Contributes a holder for each value in those slots. @param ownId returns this node's id. */
export function adaptDeprecatedSlots(
  { needs, contribute }: Pick<Scope<unknown, typeof deprecatedSlots>, "needs" | "contribute">,
  ownId: () => string,
): void {
  const adapted = new WeakSet<Holder>();
  const add = (holder: Holder): AsyncDisposable => {
    adapted.add(holder);
    return contribute(holders, holder);
  };
  // A plugin that reads the slots must still see the built-in blockers.
  const native = () => [...needs.holders].filter((it) => !adapted.has(it));
  const ofRestart = () => restartCondition(native());
  const ofStop = () => firstBlocker(inStage(native(), "data", "output"));
  contribute(restartBlockers, ofRestart);
  contribute(stopBlockers, ofStop);

  needs.restartBlockers.each((it) => it === ofRestart ? undefined : add(fromRestartBlocker(it)));
  needs.stopBlockers.each((it) => it === ofStop ? undefined : add(fromStopBlocker(it)));
  needs.drainHooks.each((it) => add(fromDrainHook(it)));
  needs.handoverHooks.each((it) => add(fromHandoverHook(it, ownId)));
}

function fromRestartBlocker(check: () => string | undefined): Holder {
  return {
    holdings(absence) {
      const waitingFor = absence === "short" ? check() : undefined;
      return waitingFor === undefined ? [] : [{ name, waitingFor }];
    },
  };
}

function fromStopBlocker(check: () => string | undefined): Holder {
  return {
    holdings(absence) {
      const blocker = absence === "permanent" ? check() : undefined;
      return blocker === undefined ? [] : [{ name, blocker }];
    },
  };
}

function fromDrainHook(
  hook: (timeoutMs: number, returns: boolean, workMs: number) => Promise<void>,
): Holder {
  return {
    holdings: () => [],
    async handOver({ operation, timeoutMs, workMs }) {
      if (operation !== "leave") await hook(timeoutMs, operation === "stop", workMs);
    },
  };
}

function fromHandoverHook(hook: HandoverHook, ownId: () => string): Holder {
  return {
    stage: "vote",
    holdings: () => [],
    async handOver({ operation, timeoutMs }) {
      const reason = operation === "leave" ? await hook(ownId(), timeoutMs) : undefined;
      if (reason !== undefined) throw new MycnetError("unavailable", reason);
    },
    release: hook,
  };
}
