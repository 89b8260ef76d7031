import { useApi } from "../api/client";
import type { Footprint } from "../api/types";
import { flynn, option } from "../text/command";
import { plural } from "../text/format";
import { Check } from "../ui/Choice";
import { Notice } from "../ui/Notice";
import { Remedies } from "../ui/Remedies";
import { Loaded } from "../ui/States";
import { exposedDatabases, ofSubject, type Subject } from "./footprint";

/** Shows what outlasts a person's access. It belongs in a form, to which it adds the checkbox `rotate`. */
export function FootprintReview(subject: Subject) {
  const query = useApi("get", "/users/{email}/footprint", ofSubject(subject), { gcTime: 0 });

  return (
    <Loaded query={query}>
      {(footprint) =>
        footprint.apps.length + footprint.set_up.length === 0 ? (
          <p className="muted">
            The audit log shows no secret that this person has read, and nothing that they have set up.
          </p>
        ) : (
          <>
            <Secrets apps={footprint.apps} />
            {footprint.set_up.length > 0 && (
              <div className="stack tight">
                <h3>Things that this person has set up</h3>
                <Remedies label="Things set up" items={footprint.set_up} />
              </div>
            )}
            <RotationOffer footprint={footprint} />
            <p className="hint">
              To see this review again later, run{" "}
              <code>{flynn("user", "review", subject.email, option("--team", subject.team))}</code>
            </p>
          </>
        )
      }
    </Loaded>
  );
}

function Secrets({ apps }: Pick<Footprint, "apps">) {
  if (apps.length === 0) return null;

  return (
    <div className="stack tight">
      <h3>Secrets that this person may know</h3>
      <ul className="list" aria-label="Secrets read">
        {apps.map(({ app, secrets, has_run_code }) => (
          <li key={app}>
            <strong>{app}</strong>
            {secrets.length > 0 && <span className="hint block">Has read {secrets.join(", ")}.</span>}
            {secrets.length === 0 && !has_run_code && (
              <span className="hint block">Uses a database that this person knows from another app.</span>
            )}
            {has_run_code && (
              <span className="hint block">Has deployed or run code, which can read every variable.</span>
            )}
          </li>
        ))}
      </ul>
    </div>
  );
}

function RotationOffer({ footprint }: { footprint: Footprint }) {
  const databases = exposedDatabases(footprint);
  const own = databases.filter(({ can_rotate }) => can_rotate);
  const others = databases.filter(({ can_rotate }) => !can_rotate);
  const names = (list: typeof databases) => list.map(({ name, app }) => `${name} of ${app}`).join(", ");

  return (
    <>
      {own.length > 0 && (
        <Check
          name="rotate"
          label={`Rotate ${plural(own.length, "database password")}`}
          hint={`This restarts the apps that use ${names(own)}. You have to replace all other secrets yourself.`}
        />
      )}
      {others.length > 0 && <Notice tone="warning">Flynn cannot rotate the password of {names(others)}.</Notice>}
    </>
  );
}
