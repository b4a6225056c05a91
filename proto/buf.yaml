# Style and compatibility rules of the wire contract: `buf lint`, and `buf breaking --against
# released.binpb`. That file is `src/generated/descriptor.bin` as the newest release has it.
version: v2
modules:
  - path: .
lint:
  use:
    - STANDARD
    # Every message, field, enum value and rpc documents its meaning, its unit and its range.
    - COMMENTS
  # `Talk` streams the messages of `Call`, which peers without streaming send one by one.
  ignore_only:
    RPC_REQUEST_RESPONSE_UNIQUE: [candor/raft/v1/peer.proto]
    RPC_REQUEST_STANDARD_NAME: [candor/raft/v1/peer.proto]
    RPC_RESPONSE_STANDARD_NAME: [candor/raft/v1/peer.proto]
breaking:
  use:
    - WIRE_JSON
