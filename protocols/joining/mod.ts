/**
 * Joining a cluster with a token: the token format, the messages and the admission rules.
 * @module
 */
export * from "./admission.ts";
export * from "./messages.ts";
export * from "./token.ts";
