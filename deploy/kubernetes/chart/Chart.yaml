apiVersion: v2
name: tidemark
description: One site of a tidemark cluster, which is a data centre or the witness
version: 0.7.0
appVersion: "0.7.0"
# The portal's preStop sleep needs this version.
kubeVersion: ">=1.30.0-0"
