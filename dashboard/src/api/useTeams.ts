import { useApi } from "./client";
import { hasRole } from "./permissions";
import { useUser } from "./session";

/** Queries the names of the teams in which the person has at least this role. */
export function useTeams(role: "developer" | "admin") {
  const user = useUser();
  return useApi(
    "get",
    "/teams",
    {},
    { select: (teams) => teams.map(({ name }) => name).filter((name) => hasRole(user, role, name)) },
  );
}
