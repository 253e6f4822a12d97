/** The code shared by the prepare steps of all enrolment plugins. */
import { resolve } from "node:path";
import { formatIssue, MycnetError, parseWith, type Schema } from "../../../../core/mod.ts";
import type { NodeConfig } from "../../../../core/node/config/options.ts";
import type { PrepareContext } from "../../../shared/node/prepare_step.ts";
import { enrol, type EnrolOptions } from "./enrol.ts";

/** Validates the configuration of the plugin with this name. @throws `config_invalid`. */
export function parseStepConfig<C>(
  name: string,
  schema: Schema<unknown, C>,
  { config: { plugins }, pluginConfig }: PrepareContext,
): C {
  const parsed = parseWith(schema, pluginConfig);
  if (!parsed.ok) {
    const issues = parsed.issues.map((it) => formatIssue(it, ["plugins", name]));
    throw new MycnetError("config_invalid", issues.join("; "));
  }
  if (Object(plugins?.identity).insecure === true) {
    const message = `plugins.${name}: issues certificates, which identity.insecure turns off`;
    throw new MycnetError("config_invalid", message, { remedy: "Remove one of the two." });
  }
  return parsed.value as C;
}

/** Enrols the configured node, and returns its id as a default for `mycnet.node`. */
export async function enrolInStep(
  { config: { node = {} }, baseDir, host, signal: stop }: PrepareContext,
  options: Omit<EnrolOptions, "host" | "stateDir" | "node">,
): Promise<NodeConfig> {
  const stateDir = resolve(baseDir, node.stateDir ?? ".mycnet");
  return { id: await enrol({ ...options, host, stateDir, node, stop }) };
}
