/** The servers and tools that install.sh provides to the tests. */
import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { fileURLToPath } from "node:url";

const folder = Deno.env.get("MYCNET_TEST_TOOLS") ?? `${homedir()}/.cache/mycnet-test-tools`;

/** Installs what is missing. Returns false if something could not be installed. */
export async function installTools(): Promise<boolean> {
  const script = fileURLToPath(new URL("./install.sh", import.meta.url));
  return (await new Deno.Command("bash", { args: [script, folder] }).spawn().status).success;
}

/** This process's environment, with the installed programs added. */
export function environmentWithTools(): Record<string, string> {
  const env = Deno.env.toObject();
  if (!existsSync(`${folder}/bin`)) return env;
  for (const [name, program] of [["MYCNET_ETCD_35", "etcd-3.5"], ["MYCNET_OLD_DENO", "deno-old"]]) {
    if (existsSync(`${folder}/bin/${program}`)) env[name] ??= `${folder}/bin/${program}`;
  }
  return { ...env, PATH: `${env.PATH}:/usr/sbin:/sbin:${folder}/bin` };
}
