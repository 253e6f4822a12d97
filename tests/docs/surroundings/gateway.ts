/** The surroundings of the excerpts in docs/guides/gateway.md. */
import { defineSession } from "@mycnet/runtime";
import { z } from "zod";

export { publicGateway } from "@mycnet/runtime/plugin";
export const show = defineSession("show", { version: 1, state: z.object({}), methods: {} });
export declare function userOf(cookie: string | null): Promise<{ name: string } | undefined>;
