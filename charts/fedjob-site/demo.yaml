# Helm values of a demo site, which runs any script from the namespace default without approval. Not for real data.
hub: {namespace: fedjob-system, register: true, allowedNamespaces: [default]}
policy:
  rules:
    - name: demo
      from: {namespaces: [default]}
      images: [{repository: localhost/fedjob-runtime}, {repository: localhost/fedjob-examples}]
      inlineCode: Allow
      approval: Automatic
