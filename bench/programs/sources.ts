/** The libraries, and none of the runtime run: Deno reads all that a program could import. */
import "./libraries.ts";

/** Never called. */
export const load = (): Promise<unknown> => import("../../mod.ts");
