/**
 * A node whose state folder is on a disk that is full, then on one that is read-only, then on
 * one that is neither: how each start went, as a line of JSON. One argument: an empty folder, on
 * which a small disk is mounted; so it is to run in a mount namespace of its own.
 */
import { store } from "../../../core/contracts/store.ts";
import { codeOf, createNode } from "../../../mod.ts";

/** How a start went. */
export interface Start {
  readonly event: "start";
  readonly disk: string;
  readonly generation: number;
  readonly reasons: readonly string[];
  /** What a guaranteed message failed with. */
  readonly code?: string;
  readonly message?: string;
}

function mount(...args: string[]): void {
  const { success, stderr } = new Deno.Command("mount", { args }).outputSync();
  if (!success) throw new Error(new TextDecoder().decode(stderr));
}

/** Leaves no room on a disk. */
function fill(path: string): void {
  for (const chunk of [65536, 1]) {
    try {
      for (;;) Deno.writeFileSync(path, new Uint8Array(chunk), { append: true });
    } catch {
      // Full.
    }
  }
}

async function start(disk: string, stateDir: string): Promise<Start> {
  await using node = await createNode({
    config: false,
    log: () => {},
    node: { id: "a", cluster: "test", type: "sclerotia", bindAddress: "127.0.0.1:0", stateDir },
    plugins: {
      "identity": { insecure: true },
      "tls": false,
      "tcp": { insecure: true },
      "swim": { insecure: true },
      "admin": { bindAddress: "127.0.0.1:0" },
      "http-gateway": false,
    },
  });
  const failure = await node.send("b", "custom.x", new Uint8Array(1), { reliability: "guaranteed" })
    .then(() => undefined, (error) => error);
  await node.get(store).list(); // Takes its turn behind what the start has begun to write.
  const { reasons } = node.health();
  const { generation } = node.self;
  return {
    event: "start",
    disk,
    generation,
    reasons,
    ...(failure === undefined ? {} : { code: codeOf(failure), message: failure.message }),
  };
}

if (import.meta.main) {
  const [folder] = Deno.args;
  mount("-t", "tmpfs", "-o", "size=1m", "tmpfs", folder);
  Deno.mkdirSync(`${folder}/nodes/a`, { recursive: true });
  // A secret in clear, and since then a key is named.
  Deno.writeTextFileSync(`${folder}/nodes/a/admin.token`, `${"secret".repeat(4)}\n`);
  Deno.env.set("MYCNET_STATE_KEY", new Uint8Array(32).fill(1).toBase64());
  fill(`${folder}/big`);
  console.log(JSON.stringify(await start("full", folder)));
  mount("-o", "remount,ro", folder);
  console.log(JSON.stringify(await start("read-only", folder)));
  mount("-o", "remount,rw", folder);
  Deno.removeSync(`${folder}/big`);
  console.log(JSON.stringify(await start("neither", folder)));
}
