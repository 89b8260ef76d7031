import { api, bodyOf } from "../../api/client";
import type { PlanRequest, ProjectPlan } from "../../api/types";

/** A plan with its request. An apply repeats this request, and never reads the form again. */
export interface Planned {
  request: PlanRequest;
  plan: ProjectPlan;
}

export async function fetchPlan(request: PlanRequest): Promise<Planned> {
  const plan = await bodyOf(api.POST("/project-plans", { body: request }));

  const missing = [...plan.needs.entries, ...plan.needs.digests, ...plan.uploads].map((path) => `./${path}`);
  if (missing.length > 0) {
    throw new Error(`The project also needs ${missing.join(", ")}. Run flynn apply in the project's folder instead.`);
  }
  return { request, plan };
}
