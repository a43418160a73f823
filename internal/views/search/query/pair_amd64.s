//go:build !portable

#include "textflag.h"

// FIND sets the bits of DX for the positions from AX on that have the pair, and clears the zero flag if there is one.
#define FIND \
	MOVOU    (SI)(AX*1), X3 \
	MOVOU    (DI)(AX*1), X4 \
	POR      X2, X3         \
	POR      X2, X4         \
	PCMPEQB  X0, X3         \
	PCMPEQB  X1, X4         \
	PAND     X4, X3         \
	PMOVMSKB X3, DX         \
	TESTL    DX, DX

// func indexPairSSE2(firsts, seconds *byte, n int, first, second uint32) int
TEXT ·indexPairSSE2(SB), NOSPLIT, $0-40
	MOVQ   firsts+0(FP), SI
	MOVQ   seconds+8(FP), DI
	MOVQ   n+16(FP), CX
	MOVL   first+24(FP), AX
	MOVQ   AX, X0
	PSHUFL $0, X0, X0
	MOVL   second+28(FP), AX
	MOVQ   AX, X1
	PSHUFL $0, X1, X1
	MOVL   $0x20202020, AX
	MOVQ   AX, X2
	PSHUFL $0, X2, X2
	SUBQ   $16, CX         // the last position at which 16 bytes can be read
	XORL   AX, AX
	PCALIGN $32

next:
	FIND
	JNZ  found
	ADDQ $16, AX
	CMPQ AX, CX
	JLT  next

	// The last 16 bytes overlap with those before, which have no pair.
	MOVQ CX, AX
	FIND
	JNZ  found
	MOVQ $-1, ret+32(FP)
	RET

found:
	BSFL DX, DX
	ADDQ DX, AX
	MOVQ AX, ret+32(FP)
	RET
