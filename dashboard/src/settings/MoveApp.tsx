import { useState } from "react";

import { api } from "../api/client";
import { whyNotInTeam } from "../api/permissions";
import { moveObstacles, type Obstacle } from "../api/refusals";
import { useUser } from "../api/session";
import { useTeams } from "../api/useTeams";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Check, SelectField } from "../ui/Choice";
import { Remedies } from "../ui/Remedies";

export function MoveApp() {
  const app = useApp();
  const user = useUser();
  const others = useTeams("admin").data?.filter((team) => team !== app.team) ?? [];
  const [obstacles, setObstacles] = useState<Obstacle[]>([]);

  async function move(team: string, force: boolean) {
    try {
      await api.POST("/apps/{app}/access", { params: { path: { app: app.id }, query: { force } }, body: { team } });
    } catch (cause) {
      const found = moveObstacles(cause);
      setObstacles(found);
      if (found.length === 0) throw cause;

      const alternative = user.is_admin ? "move the app anyway" : "ask a cluster administrator to move the app";
      throw new Error(
        `${app.name} shares the things above with apps or people outside of ${team}. End each, or ${alternative}.`,
        { cause },
      );
    }
  }

  return (
    <Action
      label="Move app"
      disabledReason={
        whyNotInTeam(user, "admin", app.team) ??
        (others.length === 0 ? "You need the role admin in another team to move the app there." : undefined)
      }
      title={`Move ${app.name}`}
      description={`The members of ${app.team} lose their access, and the members of the new team gain access.`}
      submitLabel="Move app"
      command={(value) => flynnApp(app, "access", "move", Boolean(value("force")) && "--force", value("team"))}
      run={(value) => move(value("team"), Boolean(value("force")))}
      success={`Moved ${app.name}.`}
      onOpen={() => setObstacles([])}
    >
      <SelectField name="team" label="New team" options={others} onChange={() => setObstacles([])} />
      {obstacles.length > 0 && <Remedies label="Shared with others" items={obstacles} />}
      {obstacles.length > 0 && user.is_admin && (
        <Check name="force" label="Move the app anyway" hint="All of the things above stay shared." />
      )}
    </Action>
  );
}
