/** Keeps generated secrets out of version control. */
import { basename, dirname, join } from "node:path";
import { readText } from "../../../core/mod.ts";

/** The `.gitignore` in the folder of a file. */
export function ignoreFileOf(path: string): string {
  return join(dirname(path), ".gitignore");
}

/**
 * Lists a file in the `.gitignore` of its folder, which is created if need be. It does so outside a
 * repository too, because `git init` may come later.
 * @throws if that file cannot be written, or the process lacks the permission. It never prompts.
 */
export async function ignoreFile(path: string): Promise<void> {
  const list = ignoreFileOf(path);
  for (const name of ["read", "write"] as const) {
    if (Deno.permissions.querySync({ name, path: list }).state === "granted") continue;
    throw new Error(`no ${name} permission for ${list}`);
  }
  const text = await readText(list, { lossy: true }).catch((error) => {
    if (error instanceof Deno.errors.NotFound) return "";
    throw error;
  });
  const pattern = `/${basename(path).replaceAll(/[\\*?[ ]/g, "\\$&")}`;
  if (text === "*\n" || text.split(/\r?\n/).includes(pattern)) return;
  const gap = text === "" || text.endsWith("\n") ? "" : "\n";
  await Deno.writeTextFile(list, `${gap}${pattern}\n`, { append: true });
}
