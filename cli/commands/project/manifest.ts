/** `mycnet manifest`: prints what a deployment system needs to run the project's image. */
import { MycnetError } from "../../../core/mod.ts";
import { type Command, type CommandContext, defineCommand, exitCodes } from "../../command.ts";
import { gatewayOf } from "../../manifest/gateway.ts";
import { countOf, imageOf, manifestOptions, matching, type Target } from "../../manifest/target.ts";
import { configOf } from "../../state_folder.ts";

/** The deployment systems, by the word that follows `manifest`. */
const targets: Readonly<Record<string, () => Promise<Target>>> = {
  kubernetes: () => import("../../manifest/kubernetes/mod.ts").then((it) => it.kubernetes),
  compose: () => import("../../manifest/compose/mod.ts").then((it) => it.compose),
};

async function run(context: CommandContext<typeof manifestOptions>): Promise<number> {
  const { io, out, options, positionals: [target] } = context;
  if (options.image === undefined) {
    throw new MycnetError("usage", "manifest: name the image of your application with --image");
  }
  const project = (await configOf(io, options.config))?.value;
  const gateway = gatewayOf(project);
  const { documents, json } = (await targets[target]())({
    image: imageOf("image", options.image),
    // Kubernetes adds up to 24 characters, and a pod's name must fit into a node id of 63.
    name: matching(
      "name",
      options.name ?? "mycnet",
      /^[a-z]([a-z0-9-]{0,37}[a-z0-9])?$/,
      'at most 39 lower-case letters, digits and "-", starting with a letter',
    ),
    workers: countOf("workers", options.workers ?? "2"),
    gateway: gateway === "private" ? undefined : gateway,
    project,
    options,
  });
  if (gateway === "private") {
    out.note(
      "The public gateway is not exposed: set plugins.public-gateway.bindAddress to an address " +
        "such as 0.0.0.0:8080.",
    );
  }
  if (out.json) out.value(json);
  else out.line(await toYaml(documents));
  return exitCodes.ok;
}

async function toYaml(documents: readonly object[]): Promise<string> {
  // In the npm package, a CommonJS library that is loaded on demand has only a default export.
  const { default: { stringify } } = await import("yaml");
  // Kubernetes reads YAML 1.1, in which a bare `no` or `1:20` is not a string.
  const style = { version: "1.1", aliasDuplicateObjects: false, lineWidth: 0 } as const;
  return documents.map((it) => stringify(it, style)).join("---\n").trimEnd();
}

export const manifest: Command = defineCommand({
  summary: "Print a deployment manifest for your application's image.",
  usage: ["manifest kubernetes|compose --image <image> [options]"],
  examples: [
    "manifest kubernetes --image example.com/shop:1.0 | kubectl apply -f -",
    "manifest compose --image <image> [--name <name>] [--workers <n>] > compose.yaml",
  ],
  details:
    "The cluster has three sclerotia (full nodes) and scalable rhizomorphs (worker nodes), which create\n" +
    "their own keys. Run the command in your project, to expose its public gateway. The image's entry point\n" +
    "must be the mycnet command line, as in the Dockerfile of `mycnet new`.",
  options: manifestOptions,
  run,
});
