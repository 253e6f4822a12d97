/** A real nginx in front of gateways, configured as docs/operations/restarts.md shows. */
import { existsSync } from "node:fs";
import { freePort } from "./ports.ts";
import { Child, rootPath } from "./processes.ts";
import { waitFor } from "./wait.ts";

const program = [...Deno.env.get("PATH")!.split(":"), "/usr/sbin"]
  .map((it) => `${it}/nginx`).find(existsSync);

/** True where a test that needs nginx is to be skipped. */
export const withoutNginx: boolean = program === undefined &&
  Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";

/** Starts nginx, with its files in `folder`, in front of these `host:port` addresses. */
export async function startNginx(
  folder: string,
  upstreams: readonly string[],
  { port = freePort(), edit = (site: string): string => site } = {},
): Promise<AsyncDisposable & { readonly url: string; readonly stderr: readonly string[] }> {
  const address = `127.0.0.1:${port}`;
  const guide = await Deno.readTextFile(`${rootPath}docs/operations/restarts.md`);
  const site = guide.split("```nginx\n")[1].split("```")[0]
    .replace(
      /( *server 10\.\S+(.*)\n)+/,
      (_all, _line, rest) => upstreams.map((it) => `server ${it}${rest}\n`).join(""),
    )
    .replace("listen 80", `listen ${address}`);
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
    .map((it) => `${it}_temp_path ${folder}/nginx-${it};`).join("\n");
  await Deno.writeTextFile(
    `${folder}/nginx.conf`,
    `daemon off; master_process off; pid ${folder}/nginx.pid; error_log stderr error; events {}
    http { access_log off; ${temporary} ${edit(site)} }`,
  );
  const child = new Child(program ?? "nginx", ["-e", "stderr", "-c", `${folder}/nginx.conf`]);
  // nginx does not say when it listens.
  try {
    await waitFor("nginx to answer", async () => {
      await (await fetch(`http://${address}/readyz`)).body?.cancel();
      return true;
    });
  } catch (error) {
    await child[Symbol.asyncDispose]();
    throw error;
  }
  return Object.assign(child, { url: `http://${address}` });
}
