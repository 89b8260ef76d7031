import { Link } from "react-router";

import { POLL_SLOWLY, useApi } from "../api/client";
import { useUser } from "../api/session";
import { Banner } from "../ui/Banner";

/** Explains why the apps of a team are missing for a person whose login is too weak for that team. */
export function UnmetLoginRules() {
  const { is_admin, has_single_sign_on } = useUser();
  const rules = useApi("get", "/unmet-login-rules", undefined, { ...POLL_SLOWLY, enabled: !is_admin }).data ?? [];
  if (is_admin) return null;

  return rules.map(({ team, rule }) => {
    const needsSso = rule === "single-sign-on";
    const ssoAdvice = has_single_sign_on ? "log out and continue with single sign-on" : "connect single sign-on";

    return (
      <Banner
        key={team}
        tone="warning"
        title={`The team ${team} requires ${needsSso ? "single sign-on" : "a second factor"}`}
        actions={
          <Link className="button" to="/account">
            Go to your account
          </Link>
        }
      >
        You cannot see the team or its apps until you {needsSso ? ssoAdvice : "set up a second factor"}.
      </Banner>
    );
  });
}
