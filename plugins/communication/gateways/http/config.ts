/** The settings of the `http-gateway` plugin. */
import { z } from "zod";
import { limitsConfig } from "./limits.ts";

export const config = z.strictObject(limitsConfig);

export type HttpGatewayConfig = z.output<typeof config>;
