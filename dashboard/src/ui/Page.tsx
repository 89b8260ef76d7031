import { type ReactNode, useEffect, useId, useRef } from "react";

import { Spinner } from "./Button";
import logo from "./logo.svg";

interface HeadingProps {
  title: string;
  description?: ReactNode;
}

export function Brand() {
  return (
    <span className="brand">
      <img src={logo} alt="" />
      Flynn
    </span>
  );
}

export function PageHeading({ title, description }: HeadingProps) {
  const heading = useRef<HTMLHeadingElement>(null);

  // Screen readers notice a new page only if the focus moves. A field with autoFocus keeps the focus.
  useEffect(() => {
    if (!(document.activeElement instanceof HTMLInputElement)) heading.current?.focus();
  }, [title]);

  return (
    <div className="heading">
      <title>{`${title} · Flynn`}</title>
      <h1 ref={heading} tabIndex={-1}>
        {title}
      </h1>
      {description && <p>{description}</p>}
    </div>
  );
}

/** A page without navigation, for a single task. */
export function TaskPage({
  children,
  footer,
  ...heading
}: HeadingProps & { children?: ReactNode; footer?: ReactNode }) {
  return (
    <main className="task-page">
      <Brand />
      <div className="card stack">
        <PageHeading {...heading} />
        {children}
      </div>
      {footer}
    </main>
  );
}

export function LoadingPage() {
  return (
    <main className="loading-page">
      <title>Flynn</title>
      <Spinner />
    </main>
  );
}

export function Section({
  title,
  description,
  badge,
  children,
}: HeadingProps & { badge?: ReactNode; children?: ReactNode }) {
  const id = useId();
  return (
    <section className="card stack" aria-labelledby={id}>
      <div className="heading">
        <div className="row">
          <h2 id={id}>{title}</h2>
          {badge}
        </div>
        {description && <p>{description}</p>}
      </div>
      {children}
    </section>
  );
}

export function Badge({ isActive, children }: { isActive?: boolean; children: ReactNode }) {
  return <span className={isActive ? "badge success" : "badge"}>{children}</span>;
}
