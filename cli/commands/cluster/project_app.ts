/** Finds the module that a printed `mycnet node` command should name. */
import { resolve } from "node:path";
import type { CommandContext } from "../../command.ts";

/** Returns `app.ts` if the current folder has it, unless the program has an application built in. */
export async function projectApp(
  { io, runtime }: Pick<CommandContext, "io" | "runtime">,
): Promise<string | undefined> {
  if (runtime.app !== undefined) return undefined;
  const exists = await Deno.stat(resolve(io.cwd, "app.ts")).then(() => true, () => false);
  return exists ? "app.ts" : undefined;
}
