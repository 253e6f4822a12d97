/** Steps that run once before a node's plugins start, such as obtaining its keys. */
import { type Host, isRecord } from "../../core/mod.ts";
import type { MycnetConfig, NodeConfig } from "../../core/node/config/options.ts";
import type { JoinDial } from "../cluster/identity/join_conversation.ts";
import type { PrepareStep } from "../shared/node/prepare_step.ts";

/** The steps, by the built-in plugin that brings each. Only those of configured plugins are loaded. */
const steps: Readonly<Record<string, () => Promise<{ default: PrepareStep }>>> = {
  "kubernetes-join": () => withDial(import("../cluster/identity/kubernetes/step.ts")),
  "volume-join": () => withDial(import("../cluster/identity/volume/step.ts")),
  "kubernetes": () => import("../discovery/kubernetes/zone.ts"),
};

/** Gives a step that enrols the node the TLS transport's way to reach a sclerotium. */
async function withDial(
  loading: Promise<{ joinStep(dial: JoinDial): PrepareStep }>,
): Promise<{ default: PrepareStep }> {
  const [step, tls] = await Promise.all([loading, import("../transports/tls/dial.ts")]);
  return { default: step.joinStep(tls.dialToJoin) };
}

/** Runs the steps of the configured plugins concurrently. Returns defaults for `mycnet.node`. */
export async function prepare(
  config: MycnetConfig,
  baseDir: string,
  host: Host,
  signal?: AbortSignal,
): Promise<NodeConfig> {
  const running = Object.entries(config.plugins ?? {}).map(async ([id, declared]) => {
    if (!isRecord(declared)) return {};
    const [name, pluginConfig] = "use" in declared
      ? [declared.use, declared.config ?? {}]
      : [id, declared];
    if (typeof name !== "string" || !Object.hasOwn(steps, name)) return {};
    return await (await steps[name]()).default({ config, pluginConfig, baseDir, host, signal });
  });
  // No step may still be writing when a failed start returns.
  await Promise.allSettled(running);
  return Object.assign({}, ...await Promise.all(running));
}
