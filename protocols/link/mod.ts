/**
 * The link protocol as a pure state machine: bytes in, bytes and events out.
 *
 * A link is one connection between two nodes. After a handshake it carries messages, requests and
 * streams in both directions, with credit-based flow control, keepalive checks and graceful
 * shutdown. {@linkcode LinkMachine} is one end of it.
 * @module
 */
export * from "./types.ts";
export type { ResetCode } from "../frame/types.ts";
export { LinkMachine } from "./machine.ts";
export type { Streams } from "./streams.ts";
