/** The code that probes paths and moves links. A client loads it once it has regular traffic. */
export { AcceptedPaths } from "./accepted.ts";
export { DialledPaths } from "./dialled.ts";
