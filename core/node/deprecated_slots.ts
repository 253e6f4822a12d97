/** Presents the deprecated slots for blockers and hooks as holders. */
import { type Holder, holders } from "../contracts/holders.ts";
import {
  drainHooks,
  type HandoverHook,
  handoverHooks,
  restartBlockers,
  stopBlockers,
} from "../contracts/node.ts";
import { MycnetError } from "../kernel/errors.ts";
import { live, type Scope } from "../kernel/plugin.ts";

/** What {@linkcode adaptDeprecatedSlots} needs. */
export const deprecatedSlots = {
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
  needs.restartBlockers.each((it) => contribute(holders, fromRestartBlocker(it)));
  needs.stopBlockers.each((it) => contribute(holders, fromStopBlocker(it)));
  needs.drainHooks.each((it) => contribute(holders, fromDrainHook(it)));
  needs.handoverHooks.each((it) => contribute(holders, fromHandoverHook(it, ownId)));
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
