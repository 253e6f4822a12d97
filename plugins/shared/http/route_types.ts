/** What the compiler knows of a built-in admin route. Nothing in this file exists at run time. */

declare const declared: unique symbol;

/** Attaches a type to a value, for the compiler only. */
export interface Declares<T> {
  readonly [declared]: T;
}

/** A route as its clients see it. */
export interface RouteType<
  Name extends string = string,
  Result = unknown,
  Query = unknown,
  Body = unknown,
  View = unknown,
> {
  /** The method and the path, such as `GET /api/v1/queues/:queue`. */
  readonly name: Name;
  /** What the handler returns. */
  readonly result: Result;
  readonly query: Query;
  readonly body: Body;
  /** The name under which other nodes can read the result. */
  readonly view: View;
}

/** The query of a route that takes none. */
export type NoQuery = Record<never, never>;

/** The routes that a function returns, as one route, a list or a group. */
export type RoutesOf<Factory extends (...args: never) => unknown> = Declared<ReturnType<Factory>>;

type Declared<T> = T extends readonly (infer Item)[] ? Declared<Item>
  : T extends Declares<infer Route> ? Route
  : never;

/** A response whose body is a `Value` as JSON. */
export type JsonResponse<Value> = Response & Declares<{ readonly json: Value }>;

/** A response of server-sent events, each with an `Item`. */
export type EventResponse<Item> = Response & Declares<{ readonly item: Item }>;

/** A value after it was sent as JSON. */
export type AsJson<T> = unknown extends T ? T
  : T extends Date | bigint ? string
  : T extends object ? { [Key in keyof T]: AsJson<T[Key]> }
  : T;

/** The value that is sent as JSON for a handler's result. */
export type ValueOf<Result> = Result extends JsonResponse<infer Value> ? Value
  : Result extends Response ? never
  : Result extends void ? undefined
  : Result;

/** The JSON that a client gets for a handler's result. */
export type JsonOf<Result> = AsJson<ValueOf<Result>>;

/** The value that is sent in each event for a handler's result. */
export type EventOf<Result> = Result extends EventResponse<infer Item> ? Item : never;

/** The items that a client gets for a handler's result. */
export type ItemsOf<Result> = AsJson<EventOf<Result>>;

/** A path without the `{pattern}` of its parameters. */
export type PlainPath<Path extends string> = Path extends `${infer Start}{${string}}${infer Rest}`
  ? `${Start}${PlainPath<Rest>}`
  : Path;

/** The names of a path's parameters. */
export type ParamNames<Path> = Path extends `${infer Start}?${string}` ? ParamNames<Start>
  : Path extends `${infer Segment}/${infer Rest}` ? ParamNames<Segment> | ParamNames<Rest>
  : Path extends `:${infer Name}` ? Name
  : never;
