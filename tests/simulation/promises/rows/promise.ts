/** A row of the manual's table of promises, with the simulation that checks it. */
import type { Simulation } from "../../../../simulation.ts";
import type { Kind } from "../kinds/adapter.ts";
import type { Lane } from "../lane.ts";

/** Kinds for which a promise does not hold as it is written. */
export interface Exception {
  readonly kinds: readonly string[];
  /** The manual's reason, and what holds instead. */
  readonly reason: string;
  /** True if `check` gets these kinds too, and checks what holds instead. */
  readonly isChecked?: boolean;
}

export interface WorkPromise {
  readonly title: string;
  readonly sentence: string;
  readonly exceptions: readonly Exception[];
  /**
   * True if each kind gets a simulation of its own. Side by side, a node that waits for the handler
   * of one kind would hide that it does not wait for another.
   */
  readonly isAlone?: boolean;
  check(sim: Simulation, kinds: readonly Kind[]): Promise<void>;
}

/** Returns the kinds that a promise's `check` gets. */
export function checkedKinds({ exceptions }: WorkPromise, kinds: readonly Kind[]): Kind[] {
  const exempt = exceptions.filter((it) => !it.isChecked).flatMap((it) => it.kinds);
  return kinds.filter(({ name }) => !exempt.includes(name));
}

export function covers(exception: Exception, lane: Lane): boolean {
  return exception.kinds.includes(lane.kind.name);
}

export const messages = ["best-effort message", "high message", "guaranteed message"];
export const noCaller: Exception = { kinds: ["cron job"], reason: "It has no caller." };
export const noInput: Exception = { kinds: ["cron job"], reason: "It has no input." };
export const addressed: Exception = {
  kinds: ["request", ...messages, "topic", "transfer"],
  reason: "It is meant for particular nodes, so no other node takes it over.",
};
export const losesRegion: Exception = {
  kinds: ["region call"],
  reason: "If its only holder crashes, the region is lost. Health says so, and no call runs " +
    "until you load or remove it.",
  isChecked: true,
};
