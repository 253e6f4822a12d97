/** The record of what is broken when. It alone decides which failures are excused. */
import type { Simulation } from "../../../simulation.ts";
import { failovers } from "./workload.ts";

/** The time in which a repaired machine is linked and in sync again, apart from copying, in ms. */
const rejoinMs = 15_000;
/** The time in which a rolling restart must notice a fault, in ms. */
const noticeMs = 3000;

/** A time in which the cluster has to do without a machine. */
interface Absence {
  /** Undefined for an outage of the whole cluster. */
  readonly machine: string | undefined;
  /** The operator decides on a `stop`, and a rolling restart on a `restart`. */
  readonly cause: "fault" | "stop" | "restart";
  readonly detectionMs: number;
  readonly fromMs: number;
  /** When the machine must work again. */
  untilMs: number;
}

/** Something that has just failed. */
export interface Failure {
  readonly beganMs: number;
  /** The machines that it cannot do without, such as its caller's. */
  readonly machines: readonly string[];
  /** See `Workload.failoverMs`. */
  readonly failoverMs?: number | undefined;
}

function exceedTolerance(fault: Absence, other: Absence): boolean {
  const couldHaveWaited = other.cause === "restart" && other.fromMs > fault.fromMs + noticeMs;
  if (couldHaveWaited || fault.machine === other.machine) return false;
  return fault.fromMs <= other.untilMs && other.fromMs <= fault.untilMs;
}

export class Faults {
  readonly #absences: Absence[] = [];
  readonly #lockHolders = new Set<string>();

  constructor(readonly life: { readonly sim: Simulation; readonly copySeconds: number }) {}

  /**
   * Notes that a machine is broken, until the result is disposed of.
   * @param detectionMs for a fault that takes longer to detect than calls wait: the promised time.
   */
  impair(machine: string, detectionMs?: number): Disposable {
    return this.#begin(machine, "fault", detectionMs);
  }

  /** Notes that the operator takes a node out. That excuses nothing, unless another machine breaks. */
  withdraw(machine: string, cause: "stop" | "restart" = "stop"): Disposable {
    return this.#begin(machine, cause);
  }

  /** Notes that more is broken than the cluster promises to survive. */
  outage(): Disposable {
    return this.#begin(undefined, "fault");
  }

  /** Notes that a machine holds a lock that others wait for, until the result is disposed of. */
  holdLock(machine: string): Disposable {
    this.#lockHolders.add(machine);
    return { [Symbol.dispose]: () => void this.#lockHolders.delete(machine) };
  }

  /** The cluster promises to survive the loss of one machine at a time. */
  excuse({ beganMs, machines, failoverMs = -Infinity }: Failure): boolean {
    const current = this.#absences.filter((it) => it.untilMs >= beganMs);
    return current.filter((it) => it.cause === "fault").some((fault) => {
      if (fault.machine === undefined || machines.includes(fault.machine)) return true;
      const lockMs = this.#lockHolders.has(fault.machine) ? failovers.lease : -Infinity;
      if (beganMs <= fault.fromMs + Math.max(failoverMs, fault.detectionMs, lockMs)) return true;
      return current.some((it) => exceedTolerance(fault, it));
    });
  }

  /** Forgets the past, once the cluster has recovered and no request is in flight. */
  clear(): void {
    this.#absences.length = 0;
  }

  #begin(
    machine: string | undefined,
    cause: Absence["cause"],
    detectionMs = -Infinity,
  ): Disposable {
    const { sim, copySeconds } = this.life;
    const absence = { machine, cause, detectionMs, fromMs: sim.now, untilMs: Infinity };
    this.#absences.push(absence);
    return {
      [Symbol.dispose]() {
        absence.untilMs = Math.min(absence.untilMs, sim.now + rejoinMs + 1000 * copySeconds);
      },
    };
  }
}
