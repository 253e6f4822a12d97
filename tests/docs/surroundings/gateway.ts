/** The surroundings of the excerpts in docs/guides/gateway.md. */

export { publicGateway } from "@mycnet/runtime/plugin";
export declare function userOf(cookie: string | null): Promise<{ name: string } | undefined>;
