<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="tidemark" tests="{{ a.claims.len() }}" failures="{{ failures }}" errors="0">
  <testsuite name="{{ a.title }}" tests="{{ a.claims.len() }}" failures="{{ failures }}" errors="0" skipped="{{ a.not_tested().count() }}">
    <properties>
      <property name="cluster" value="{{ a.cluster }}"/>
      <property name="institution" value="{{ a.institution }}"/>
      <property name="bundle_digest" value="{{ a.bundle_digest }}"/>
      <property name="signed_at" value="{{ a.signed_at }}"/>
    </properties>
    {%- for claim in a.claims %}
    <testcase classname="tidemark.{{ claim.id }}" name="{{ claim.what }}">
      {%- if !claim.holds() %}
      <failure message="{{ claim.detail }}"/>
      {%- else if claim.result == Verdict::NotTested %}
      <skipped message="not tested"/>
      {%- endif %}
      <system-out>{{ claim.basis.word() }}: {{ claim.detail }}</system-out>
    </testcase>
    {%- endfor %}
  </testsuite>
</testsuites>
