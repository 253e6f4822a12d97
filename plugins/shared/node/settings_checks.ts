/** Checks of node settings that will wait for a restart, so that a bad value is refused at once. */
import { type Settings, type Slot, slot } from "../../../core/mod.ts";

/** The settings that cannot change while the plugins run. */
export type FixedSettings = Pick<
  Settings,
  "id" | "type" | "cluster" | "bindAddress" | "stateDir" | "baseDir"
>;

/** Each function throws if its plugin could not start with the given settings. */
export const settingsChecks: Slot<(next: FixedSettings) => Promise<void> | void> = slot(
  "mycnet.settings_checks",
);
