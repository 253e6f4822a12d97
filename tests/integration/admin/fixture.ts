/** Nodes in one process with admin endpoints on real sockets, and a service that has all kinds of fields. */
import { z } from "zod";
import { type ClusterView, views } from "../../../core/contracts/views.ts";
import { defineService, type Node } from "../../../mod.ts";
import { createTestCluster, type TestNodeOptions } from "../../../testing.ts";

/** The node's own. */
export const token = "0123456789abcdef-test";

const part: z.ZodType = z.object({ name: z.string(), parts: z.lazy(() => z.array(part)) });
/** What is served. */
export const orders = defineService("orders", {
  version: 1,
  methods: {
    place: {
      input: z.object({
        item: z.string().describe("What is ordered."),
        count: z.int().min(1),
        size: z.enum(["small", "large"]),
        gift: z.boolean().optional(),
      }),
      output: z.string(),
    },
    track: { input: z.int(), stream: z.string() },
    weigh: { input: part, output: z.number() },
  },
});

/** Serves it. */
export function serveOrders(node: Node, check?: () => void): AsyncDisposable {
  return node.serve(orders, {
    place: ({ item, count, size }) => `${count} ${size} ${item}`,
    track: () => ["packed", "sent"],
    weigh: () => 1,
  }, { check });
}

/** A cluster whose first node has an endpoint, with the further token `viewer`, and `more.plugins`. */
export async function lab(
  size: number,
  admin: object = {},
  more: TestNodeOptions = {},
  scope = "read",
) {
  await using stack = new AsyncDisposableStack();
  const stateDir = await Deno.makeTempDir({ prefix: "mycnet-test-" });
  stack.defer(() => Deno.remove(stateDir, { recursive: true }));
  const tokenPath = `${stateDir}/viewer.token`;
  const plugins = {
    "admin": {
      bindAddress: "127.0.0.1:0",
      token,
      tokens: { viewer: { tokenPath, scope } },
      ...admin,
    },
    "http-gateway": {},
    ...more.plugins,
  };
  const cluster = stack.use(
    await createTestCluster(size, {
      node: (i) => ({
        log() {},
        ...more,
        plugins: {},
        ...i === 0 ? { node: { stateDir }, plugins } : {},
      }),
    }),
  );
  const address = cluster.nodes[0].adminAddress!;
  const viewer = (await Deno.readTextFile(tokenPath)).trim();
  /** `"POST /path"` or `"/path"`. */
  const send = (what: string, headers: Record<string, string> = bearer(token), body?: object) => {
    const [path, method = "GET"] = what.split(" ").reverse();
    headers = { "content-type": "application/json", ...headers };
    return fetch(address + path, { method, headers, body: JSON.stringify(body) });
  };
  const ask = async (...args: Parameters<typeof send>) => {
    const response = await send(...args);
    const body = await response.json().catch(() => undefined);
    return { status: response.status, headers: response.headers, body };
  };
  return Object.assign(stack.move(), { cluster, address, viewer, tokenPath, send, ask });
}

/** The header that shows a token. */
export function bearer(token: string): Record<string, string> {
  return { authorization: `Bearer ${token}` };
}

/** The first view of a node's in which something holds. */
export async function seen(node: Node, holds: (it: ClusterView) => unknown): Promise<ClusterView> {
  let rounds = 0;
  for await (const it of node.get(views).watch(new AbortController().signal)) {
    if (holds(it)) return it;
    if (++rounds > 30) throw new Error(`never seen: ${holds}\n${JSON.stringify(it)}`);
  }
  throw new Error("the node has stopped");
}
