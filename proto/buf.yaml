version: v2
lint:
  use: [STANDARD]
breaking:
  # The strictest category: it also protects the code that clients generate from these files.
  use: [FILE, ENUM_VALUE_NO_DELETE_UNLESS_NUMBER_RESERVED, FIELD_NO_DELETE_UNLESS_NUMBER_RESERVED]
  # A name may go if the release notes give its upgrade step, which `compat::protos` checks.
  # Its number stays reserved.
  except:
    - ENUM_NO_DELETE
    - ENUM_VALUE_NO_DELETE
    - FIELD_NO_DELETE
    - MESSAGE_NO_DELETE
    - ONEOF_NO_DELETE
    - RPC_NO_DELETE
    - SERVICE_NO_DELETE
    - FILE_NO_DELETE
