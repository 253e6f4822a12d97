/** The step of `volume-join` that gets a node its keys before its plugins start. */
import { idProblem, isNodeId } from "@mycnet/protocols/identity";
import { MycnetError } from "../../../../core/mod.ts";
import type { PrepareStep } from "../../../shared/node/prepare_step.ts";
import { enrolInStep, parseStepConfig } from "../enrolment/step.ts";
import type { JoinDial } from "../join_conversation.ts";
import { volumeConfig } from "./config.ts";
import { VolumeSource } from "./source.ts";

/**
 * Creates the step. `dial` belongs to the TLS transport, which an identity plugin may not import.
 */
export function joinStep(dial: JoinDial): PrepareStep {
  return async (context) => {
    const config = parseStepConfig("volume-join", volumeConfig, context);
    const { id = Deno.hostname().toLowerCase(), type = "sclerotia" } = context.config.node ?? {};
    if (!isNodeId(id)) throw new MycnetError("config_invalid", idProblem("node.id", id));
    const source = new VolumeSource(context.host, { id, type }, config, context.baseDir);
    const timeoutMs = config.timeout;
    return await enrolInStep(context, { source, dial, defaultCluster: "mycnet", timeoutMs });
  };
}
