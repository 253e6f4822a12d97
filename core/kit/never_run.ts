import { MycnetError } from "../kernel/errors.ts";
import { CallError } from "./failure.ts";

/**
 * The error of a handler's only request, if that has had no effect because its target is restarting.
 * A server reports the whole call as never run, so that its caller sends it again.
 */
export class NeverRunError extends MycnetError {
  readonly #brand = true;

  /** Unlike `instanceof`, this is safe for whatever a handler throws, such as a revoked proxy. */
  static is(error: unknown): error is NeverRunError {
    return typeof error === "object" && error !== null && #brand in error;
  }

  constructor(message: string) {
    super("closed", message, { remedy: "The call has had no effect. Make it again." });
  }
}

/** The refusal of fenced work by a node without the locks plugin, before any handler runs. */
export class CannotFenceError extends CallError {
  readonly #brand = true;

  /** Unlike `instanceof`, this is safe for whatever a handler throws, such as a revoked proxy. */
  static is(error: unknown): error is CannotFenceError {
    return typeof error === "object" && error !== null && #brand in error;
  }

  constructor(remedy: string) {
    const details = { reason: "cannot_fence" };
    super("unavailable", "this node cannot check a fencing token", { remedy, details });
  }
}
