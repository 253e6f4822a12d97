/** Creates a cluster's keys for the examples that need mutual TLS or signatures. */

/** Runs `mycnet init` in a temporary folder, which is deleted when the result is disposed of. */
export async function temporaryKeys(...nodes: string[]): Promise<{ folder: string } & Disposable> {
  const folder = await Deno.makeTempDir({ prefix: "mycnet-example-" });
  const remove = () => Deno.removeSync(folder, { recursive: true });
  const { success, stderr } = await new Deno.Command(Deno.execPath(), {
    args: ["run", "-A", `${import.meta.dirname}/../mod.ts`, "init", "--nodes", nodes.join()],
    cwd: folder,
  }).output();
  if (!success) {
    remove();
    throw new Error(new TextDecoder().decode(stderr));
  }
  return { folder, [Symbol.dispose]: remove };
}
