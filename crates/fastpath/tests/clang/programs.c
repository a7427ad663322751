/* Electrode's programs in C, for comparison: one object, because they share their maps. */
#include "abi.h"

#include "frames.h"
#include "siphash.h"

#include "answer.h"

#include "alive.h"
#include "broadcast.h"
#include "delivered.h"
#include "dispatch.h"
#include "prepare.h"
#include "prepare_ok.h"
#include "read_probe.h"
#include "slice.h"
