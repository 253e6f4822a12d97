/** The servers and tools that install.sh provides to the tests. */
import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { fileURLToPath } from "node:url";

/** Where install.sh puts them. */
export const toolsFolder: string = Deno.env.get("MYCNET_TEST_TOOLS") ??
  `${homedir()}/.cache/mycnet-test-tools`;

/**
 * Installs what is missing. Returns false if something could not be installed.
 * @param extended also installs what only the extended tests need.
 */
export async function installTools(extended: boolean): Promise<boolean> {
  const script = fileURLToPath(new URL("./install.sh", import.meta.url));
  const args = [script, toolsFolder, ...extended ? ["--extended"] : []];
  return (await new Deno.Command("bash", { args }).spawn().status).success;
}

/** This process's environment, with the installed programs added. */
export function environmentWithTools(): Record<string, string> {
  const env = Deno.env.toObject();
  if (!existsSync(`${toolsFolder}/bin`)) return env;
  for (const [name, program] of [["MYCNET_ETCD_35", "etcd-3.5"], ["MYCNET_OLD_DENO", "deno-old"]]) {
    if (existsSync(`${toolsFolder}/bin/${program}`)) env[name] ??= `${toolsFolder}/bin/${program}`;
  }
  return { ...env, PATH: `${env.PATH}:/usr/sbin:/sbin:${toolsFolder}/bin` };
}
