/** The surroundings of the excerpts in docs/guides/plugins.md. */
import type { definePlugin, Scope } from "@mycnet/runtime/plugin";

export { holders, reloadGuards } from "@mycnet/runtime/plugin";
export { default } from "../../../cli/new/templates/discovery.ts";
export declare function pluginOptions(part: Partial<Parameters<typeof definePlugin>[0]>): void;

export declare const scope: Scope<unknown, Record<string, never>>;
export declare function upload(file: string): Promise<void>;
