/**
 * Identifies nodes that got their certificate by enrolment through a platform, such as Kubernetes.
 */
import type { Identity } from "../../../core/mod.ts";
import { tagsOf } from "./chain.ts";
import { parsePem } from "./credentials.ts";

/** The certificate tag of a node that enrolled itself. Its value is the method. */
export const enrolmentTag = "enrolled-by";

/** Whether this node's certificate has the {@linkcode enrolmentTag}. */
export function isEnrolled({ credentials }: Identity): boolean {
  if (credentials === undefined) return false;
  return enrolmentTag in tagsOf(parsePem(credentials.certificate, "the certificate")[0]);
}
