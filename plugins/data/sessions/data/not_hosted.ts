/** What a host and its callers agree on when a request comes too early or too late. */

/** The message of a node whose program does not host a type, or not yet. */
export const notHosted = "that node does not host the type";
