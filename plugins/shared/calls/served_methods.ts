/** Lets a served workflow change the methods that the directory lists. */
import { type ServiceDefinition, type Topic, topic } from "../../../core/mod.ts";

/** Has the services plugin describe a definition that this node serves again. */
export const servedMethodsChanged: Topic<ServiceDefinition> = topic(
  "mycnet.served_methods_changed",
);
