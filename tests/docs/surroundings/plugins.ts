/** The surroundings of the excerpts in docs/guides/plugins.md. */
import type { definePlugin } from "@mycnet/runtime/plugin";

export { default } from "../../../cli/new/templates/discovery.ts";
export declare function pluginOptions(part: Partial<Parameters<typeof definePlugin>[0]>): void;
