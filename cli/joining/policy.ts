/** Copies the cluster's policy to the configuration of a machine that joins. */
import { isDeepStrictEqual } from "node:util";
import { policyConfig } from "../../plugins/cluster/identity/policy_config.ts";
import type { EditableConfig } from "../config_edit.ts";
import type { Output } from "../output.ts";

/**
 * Returns the value to write to `plugins.policy`, or undefined to leave the file as it is.
 * @param granted the inviting node's policy as JSON, if it confines any node.
 */
export function policyToWrite(
  granted: string | undefined,
  file: EditableConfig,
  out: Output,
): unknown {
  if (granted === undefined) return undefined;
  const value: unknown = JSON.parse(granted);
  const cluster = policyConfig.safeParse(value);
  const declared: unknown = Object(Object(file.value).plugins).policy;
  if (!cluster.success || "use" in Object(declared)) {
    out.note(
      "Warning: the cluster's policy was not copied, because this release or this file's policy " +
        "plugin may not understand it. Give this node the plugins.policy of the full nodes.",
    );
    return undefined;
  }
  if (isDeepStrictEqual(policyConfig.safeParse(declared ?? {}).data, cluster.data)) {
    return undefined;
  }
  out.note(
    declared === undefined
      ? `Copying the cluster's policy to ${file.path}.`
      : `Replacing the policy in ${file.path} with the cluster's, which differs.`,
  );
  return value;
}
