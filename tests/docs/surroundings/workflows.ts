/** The surroundings of the excerpts in docs/guides/workflows.md. */
import { type WorkflowBody, type WorkflowRun } from "@mycnet/runtime";
import { checkout } from "./common.ts";

export const checkoutV1 = checkout;
export const checkoutV2 = checkout;
export declare const oldBody: WorkflowBody<typeof checkout>;
export declare const newBody: WorkflowBody<typeof checkout>;
export declare const run: WorkflowRun<typeof checkout>;
export declare const lastWeek: Date;
export declare function sumCart(): Promise<number>;
export declare function fetchFile(url: string, signal: AbortSignal): Promise<string>;
export declare function chargeCard(): Promise<string>;
export declare function refund(charge: string): Promise<void>;
export declare function sendEvent(): Promise<void>;
