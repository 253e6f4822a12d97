/** Types that make a reserved name of a method a type error. */
import type { MethodName } from "./missing_handlers.ts";

/**
 * The names that no method of a service may have.
 * @internal
 */
export type ReservedByServices = "then" | "toJSON" | keyof typeof Object.prototype;

/**
 * The names that no method of a session type may have.
 * @internal
 */
export type ReservedBySessions =
  | ReservedByServices
  | "create"
  | "migrate"
  | "subscribe"
  | "mycnetTransaction"
  | "mycnetChanges";

/**
 * The type of a definition's name: `string`, unless a method has one of the reserved names. A check
 * in the type of `methods` would refuse generic ones.
 * @internal
 */
export type DefinitionName<M, Reserved> = [Extract<MethodName<M>, Reserved>] extends [never]
  ? string
  : ReservedMethodName<Extract<MethodName<M>, Reserved>>;

/**
 * Shares no property with a string, which is therefore assignable only if `Name` is generic.
 * @internal
 */
export type ReservedMethodName<Name> =
  | void
  | { [_ in Name extends string ? `method ${Name}` : never]?: unknown };
