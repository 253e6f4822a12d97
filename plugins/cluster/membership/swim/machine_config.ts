/** Applies the plugin's settings to a preset of the protocol. */
import { type SwimConfig, swimPresets } from "@mycnet/protocols/swim";
import { type SwimPluginConfig, tuning } from "./config.ts";

/** The SWIM machine's configuration: the preset with the user's overrides. */
export function machineConfig(config: SwimPluginConfig): SwimConfig {
  const preset = swimPresets[config.preset];
  const set = Object.keys(tuning)
    .map((key) =>
      [`${key}Ms` in preset ? `${key}Ms` : key, config[key as keyof typeof tuning]] as const
    )
    .filter(([, value]) => value !== undefined);
  return { ...preset, ...Object.fromEntries(set) };
}
