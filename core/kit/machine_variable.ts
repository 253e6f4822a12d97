/** The environment variable that is the default of `node.machine`. */
export const machineVariable = "MYCNET_MACHINE";
