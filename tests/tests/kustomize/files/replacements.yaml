- source: {kind: Service}
  targets: [{select: {kind: Backup}, fieldPaths: [spec.endpoint.host], options: {create: true}}]
- source: {kind: Values, fieldPath: spec.count}
  targets: [{select: {kind: Deployment}, fieldPaths: [spec.replicas]}]
