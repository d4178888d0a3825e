export class QuorateError extends Error {
  name = "QuorateError";

  constructor(status, detail, code = "", mayBeDone = false) {
    super(detail);
    Object.assign(this, { status, code, mayBeDone });
  }
}

export class LockLost extends Error {
  name = "LockLost";
}
