/**
 * Types that shorten the compiler's error for a missing handler.
 *
 * An error about the argument would print the type of every handler twice. So `serve` and `host`
 * name the missing ones in the type of the definition, which the compiler checks first.
 */
import type { AnySchema } from "./services.ts";
import type { TableMethods } from "./tables.ts";

/**
 * Infers the names of the given handlers, and accepts no value itself.
 * @internal
 */
export type GivenHandlers<Names extends PropertyKey> = Names extends PropertyKey ? never
  : Record<Names, unknown>;

/**
 * The type of a definition whose handlers are all given, or else one that names the missing ones.
 * @internal
 */
export type WithHandlers<Definition, Missing> = [Missing] extends [never] ? Definition
  : MissingHandler<Missing>;

/**
 * Shares no property with a definition, which is therefore assignable only if `Name` is generic.
 * @internal
 */
export type MissingHandler<Name> =
  | void
  | { [_ in Name extends string ? `handler ${Name}` : never]?: unknown };

/**
 * The names of the handlers that a session type needs. A definition of the type `any` needs none.
 * @internal
 */
export type SessionHandlerName<D> = D extends { session: unknown; methods: infer M }
  ? (0 extends 1 & D ? never
    : D extends { isTable: true } ? Exclude<MethodName<M>, keyof TableMethods<AnySchema>>
    : "create" | MethodName<M>)
  : never;

/**
 * The names of some methods, if they are known.
 * @internal
 */
export type MethodName<M> = string extends keyof M ? never : keyof M;
