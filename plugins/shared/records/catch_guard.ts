/**
 * Keeps a `.catch` from replacing a value that only another version of the schema knows.
 *
 * An enum that may grow often has one. Without a guard, an old host would turn the new "banned" into
 * its fallback, even when a write changes another field. So a catch replaces only a new value that
 * no other schema has accepted.
 */
import { z } from "zod";
import { runSteps, settled, type Steps } from "./eventual.ts";
import { collect, type Pass, type Payload, run } from "./guard_pass.ts";
import { definitionOf, partsOf, type ZodSchema } from "./zod_structure.ts";

/** The message of the issues that the mode `findCaught` looks for. */
export const caughtMessage = "a catch replaces this value";

/** Where a catch stands among the transforms of its schema. */
export interface CatchPlace {
  /** True if a transform takes its output, and so must get no unknown input. */
  readonly feedsTransform: boolean;
  /** True if it has a transform within it, so that its input is no stored value. */
  readonly wrapsTransform: boolean;
}

/** Stands in for one `.catch`. */
export class CatchGuard {
  readonly schema: ZodSchema;
  readonly #catch: ZodSchema;
  readonly #inner: ZodSchema;
  readonly #place: CatchPlace;

  constructor(caught: ZodSchema, place: CatchPlace) {
    this.#catch = caught;
    this.#inner = partsOf(caught)[0];
    this.#place = place;
    this.schema = z.core.clone(caught, caught._zod.def);
    this.schema._zod.run = (payload, pass) => runSteps(this.#run(payload, pass as Pass));
  }

  *#run(payload: Payload, pass: Pass): Steps<Payload> {
    const { value } = payload;
    const result = yield* run(this.#inner, value, pass);
    if (pass.mode === "collect") return collect(this, value, pass);
    if (pass.mode === "findCaught") return this.#reportCaught(value, result);
    const isValid = result.issues.length === 0;
    if (isValid && !definitionOf(this.#catch).checks?.length) return result;
    const verdict = isValid ? "parse" : yield* this.#judge(value, pass);
    if (verdict === "parse") return yield* settled(this.#catch._zod.run(payload, pass));
    return verdict === "keep" ? payload : result;
  }

  #reportCaught(value: unknown, inner: Payload): Payload {
    const isRefused = inner.issues.some((it) => it.message !== caughtMessage);
    if (!isRefused || value === undefined || this.#place.wrapsTransform) return inner;
    return { value, issues: [{ code: "custom", message: caughtMessage, input: value }] };
  }

  /** Decides about a value that the inner schema refuses. To parse it is to replace it. */
  *#judge(value: unknown, pass: Pass): Steps<"parse" | "keep" | "refuse"> {
    // The catch of a missing value is a default, and a migration is meant to convert old values.
    if (value === undefined || pass.basis?.isMigrated) return "parse";
    const stored = pass.storedValues?.get(this);
    if (pass.mode !== "edit" || stored?.has(value)) return "keep";
    if (pass.basis?.isValidated) return this.#place.feedsTransform ? "refuse" : "keep";
    const before = typeof value === "object" ? stored?.closestTo(value) : undefined;
    if (before === undefined) return "parse";
    // A change to an object with an unknown value must not replace the whole object.
    const { issues } = yield* run(this.#inner, before, { ...pass, mode: "check" });
    return issues.length > 0 ? "refuse" : "parse";
  }
}
