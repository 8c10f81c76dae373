# cavity.sh CELLS STEPS RANKS: makes a case of OpenFOAM's icoFoam, ready to run in parallel.
# A lid drives the flow in a square. Fields are written twenty times, and the solver
# removes all but the newest three.
set -eu
mkdir 0 constant system
put() {
	echo "FoamFile { version 2.0; format ascii; class ${2:-dictionary}; object ${1#*/}; }" >"$1"
	cat >>"$1"
}
put system/controlDict <<END
startFrom startTime; startTime 0; stopAt endTime; endTime ${2}e-3; deltaT 1e-3;
writeControl timeStep; writeInterval $(($2 / 20)); purgeWrite 3; writeFormat binary;
END
put system/blockMeshDict <<END
vertices ((0 0 0) (1 0 0) (1 1 0) (0 1 0) (0 0 1) (1 0 1) (1 1 1) (0 1 1));
blocks (hex (0 1 2 3 4 5 6 7) ($1 $1 1) simpleGrading (1 1 1));
defaultPatch { name flat; type empty; }
boundary (
	lid { type wall; faces ((2 3 7 6)); }
	box { type wall; faces ((0 1 5 4) (1 2 6 5) (3 0 4 7)); }
);
END
put system/decomposeParDict <<END
numberOfSubdomains $3; method simple; coeffs { n ($3 1 1); }
END
put system/fvSchemes <<END
ddtSchemes { default backward; }
gradSchemes { default Gauss linear; }
divSchemes { default Gauss linear; }
laplacianSchemes { default Gauss linear uncorrected; }
interpolationSchemes { default linear; }
snGradSchemes { default uncorrected; }
END
put system/fvSolution <<END
solvers {
	"p.*" { solver PCG; preconditioner DIC; tolerance 0; maxIter 20; }
	U { solver PBiCGStab; preconditioner DILU; tolerance 1e-8; }
}
PISO { nCorrectors 2; pRefCell 0; pRefValue 0; }
END
put constant/transportProperties <<END
nu 0.002;
END
put 0/U volVectorField <<END
dimensions [0 1 -1 0 0 0 0]; internalField uniform (0 0 0);
boundaryField { lid { type fixedValue; value uniform (0.5 0 0); } box { type noSlip; } flat { type empty; } }
END
put 0/p volScalarField <<END
dimensions [0 2 -2 0 0 0 0]; internalField uniform 0;
boundaryField { "lid|box" { type zeroGradient; } flat { type empty; } }
END
blockMesh
decomposePar
