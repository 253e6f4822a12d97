/** Reads the plugin settings that a manifest depends on from a project's configuration. */
import { isLoopback, isRecord, parseHostPort } from "../../core/mod.ts";

/** A public gateway that listens beyond loopback. */
export interface Gateway {
  readonly port: number;
  readonly tls: boolean;
}

/** The configuration of a built-in plugin in an unchecked `mycnet` key; undefined if it is off. */
export function pluginConfig(project: unknown, name: string): Record<string, unknown> | undefined {
  const [, declared] = instanceOf(project, name) ?? [];
  return declared && Object("use" in declared ? declared.config : declared);
}

/** The part of an overlay's `plugins` that applies `config` to the project's instance of a plugin. */
export function pluginOverlay(project: unknown, name: string, config: object): object {
  const [id = name, declared = {}] = instanceOf(project, name) ?? [];
  return { [id]: "use" in declared ? { config } : config };
}

function instanceOf(project: unknown, name: string): [string, Record<string, unknown>] | undefined {
  for (const [id, declared] of Object.entries(Object(Object(project).plugins))) {
    if (declared === true && id === name) return [id, {}];
    if (isRecord(declared) && (declared.use ?? id) === name) return [id, declared];
  }
  return undefined;
}

/** The project's public gateway; `"private"` if it has no fixed port that others can reach. */
export function gatewayOf(project: unknown): Gateway | "private" | undefined {
  const config = pluginConfig(project, "public-gateway");
  if (config === undefined) return undefined;
  if (config.bindAddress === undefined) return config.listen === false ? undefined : "private";
  const field = "plugins.public-gateway.bindAddress";
  const { host, port } = parseHostPort(String(config.bindAddress), field);
  return isLoopback(host) || port === 0 ? "private" : { port, tls: config.tls !== undefined };
}
