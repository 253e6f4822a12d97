/** The project of docs/operations/kubernetes.md, and a real cluster to install it on. */
import { type IpFamily, KubeCluster } from "../../harness/containers/kubernetes.ts";
import { Sandbox } from "../../harness/containers/sandbox.ts";
import { Client } from "../containers/client.ts";
import { Guide } from "../containers/guides.ts";
import { checkOutProject, sharedImages } from "../containers/images.ts";

export const guide: Guide = Guide.page("kubernetes");
export const sclerotia = "shop-sclerotia";
export const workers = "shop-worker";

/** Use with `await using`. */
export interface Shop extends AsyncDisposable {
  readonly cluster: KubeCluster;
  /** Calls through the Service `shop-gateway`. */
  readonly client: Client;
  /** Runs a script in the project's folder. */
  run(script: string): Promise<string>;
  /** Prints the manifest for this tag of the image, and applies it. */
  apply(tag: number, flags?: string): Promise<void>;
}

/** Starts the cluster. Nothing is installed on it yet. */
export async function startShop(family: IpFamily): Promise<Shop> {
  await using stack = new AsyncDisposableStack();
  const images = stack.use(await sharedImages());
  const sandbox = stack.use(await Sandbox.start({ hasOwnUsers: true }));
  const cluster = await KubeCluster.start(sandbox, images.archive, family);
  const project = await checkOutProject(sandbox, images);
  const run = (script: string) => sandbox.run(script, project);

  let gateway: string | undefined;
  const findGateway = async () => {
    const { clusterIP } = (await cluster.get("service/shop-gateway")).spec;
    return family === "IPv4" ? `http://${clusterIP}` : `http://[${clusterIP}]`;
  };
  const client = stack.use(new Client(sandbox, async () => [gateway ??= await findGateway()]));

  const apply = async (tag: number, flags = "") => {
    const print = guide.command("npx mycnet manifest").replace("shop:1", `shop:${tag} ${flags}`);
    await run(print);
    await run(guide.command("kubectl apply -f shop.yaml"));
  };
  const owned = stack.move();
  return { cluster, client, run, apply, [Symbol.asyncDispose]: () => owned.disposeAsync() };
}
